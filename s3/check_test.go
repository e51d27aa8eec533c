package s3_test

import (
	"context"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	awss3 "github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/stretchr/testify/require"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/cas"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/s3"
)

const warning, failure = fencelock.LevelWarning, fencelock.LevelFailure

// check first makes the names of the trial known, which spares it the first wait.
func (b bucket) check(client *awss3.Client) testlock.Findings {
	b.t.Helper()
	b.known(cas.SafeName("fencelock-check/0"))
	b.known(cas.SafeName("fencelock-check/0/trial"))
	l, err := s3.New(client, b.name, dir, fencelock.Prefix(""))
	return testlock.Check(b.t, testlock.Open(b.t, l, err))
}

func TestCheckPassesOnASafeServer(t *testing.T) {
	onEachServer(t, func(t *testing.T, b bucket) {
		require.NoError(t, b.fence(nil).Put(t.Context(), "a", 1, []byte("kept")))
		found := b.check(b.admin)
		found.RequireOnly(t)
		require.Len(t, found, 3)
		require.NotContains(t, fmt.Sprint(found), "not tried")
		require.Equal(t, "kept", value(t, b.fence(nil)))
		require.Len(t, b.keys(dir+"locks/"), 2)
	})
}

func TestCheckFailsOnSeaweedFSWhoseConditionsAreNotAtomic(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	b := newSeaweedBucket(t, testserver.StartOldSeaweedFS(t).Addr())
	found := b.check(b.admin)
	found.RequireOnly(t, "unknown trial", "failure conditions")
	found.Require(t, "conditions", failure, "not atomic")
}

// The stand-in compares the ETag, and writes a moment later.
func TestCheckFindsConditionsThatAreNotAtomic(t *testing.T) {
	var mu sync.Mutex
	etags := make(map[string]string)
	inBubble(t, func(req *http.Request, server http.RoundTripper) (*http.Response, error) {
		mu.Lock()
		defer mu.Unlock()
		if etag := req.Header.Get("If-Match"); etag != "" && etag == etags[req.URL.Path] {
			req.Header.Del("If-Match")
			mu.Unlock()
			time.Sleep(time.Millisecond)
			mu.Lock()
		}
		resp, err := server.RoundTrip(req)
		if writes(req, "/") && resp.StatusCode == http.StatusOK {
			etags[req.URL.Path] = resp.Header.Get("ETag")
		}
		return resp, err
	}, func(t *testing.T, l *cas.Locker, _ *s3.Fence) {
		found := testlock.Check(t, l)
		found.RequireOnly(t, "unknown trial", "failure conditions")
		found.Require(t, "conditions", failure, "not atomic", "two holders")
	})
}

// SeaweedFS 4.18 locks a key for each write. A write that finds it locked tries again with
// exponential backoff without jitter, so at worst each round lets only one of them through.
func TestCheckPassesIfConcurrentWritesWaitForLong(t *testing.T) {
	var locked sync.Map
	inBubble(t, func(req *http.Request, server http.RoundTripper) (*http.Response, error) {
		if !writes(req, "/") {
			return server.RoundTrip(req)
		}
		for backoff := time.Second; ; backoff += backoff / 2 {
			if _, taken := locked.LoadOrStore(req.URL.Path, true); !taken {
				break
			}
			select {
			case <-time.After(time.Second + backoff):
			case <-req.Context().Done():
				return nil, req.Context().Err()
			}
		}
		defer locked.Delete(req.URL.Path)
		time.Sleep(time.Millisecond)
		return server.RoundTrip(req)
	}, func(t *testing.T, l *cas.Locker, _ *s3.Fence) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute) // the default of the command
		defer cancel()
		findings, err := l.Check(ctx)
		require.NoError(t, err)
		require.Regexp(t, "ok trial: .*ok conditions: .*among 3 answered writes", fmt.Sprint(findings))
	})
}

// The stand-in compares the ETags of all writes at once, and carries one out every four seconds.
func TestCheckWaitsForASecondWinner(t *testing.T) {
	var etags sync.Map
	var waiting atomic.Int64
	inBubble(t, func(req *http.Request, server http.RoundTripper) (*http.Response, error) {
		if !writes(req, "checks/") {
			return server.RoundTrip(req)
		}
		if etag, _ := etags.Load(req.URL.Path); etag == req.Header.Get("If-Match") {
			req.Header.Del("If-Match")
			defer waiting.Add(-1)
			select {
			case <-time.After(time.Millisecond + 4*time.Second*time.Duration(waiting.Add(1)-1)):
			case <-req.Context().Done():
				return nil, req.Context().Err()
			}
		}
		resp, err := server.RoundTrip(req)
		if resp.StatusCode == http.StatusOK {
			etags.Store(req.URL.Path, resp.Header.Get("ETag"))
		}
		return resp, err
	}, func(t *testing.T, l *cas.Locker, _ *s3.Fence) {
		findings, err := l.Check(t.Context())
		require.NoError(t, err)
		require.Regexp(t, "failure conditions: [^;]*not atomic", fmt.Sprint(findings))
	})
}

func minioBucket(t *testing.T) bucket {
	if testing.Short() {
		t.Skip("long: make test-long runs it")
	}
	t.Parallel()
	return newBucket(t, testserver.SharedMinIO(t).Addr())
}

func TestOldMinIOIsRefusedForWhatItIgnores(t *testing.T) {
	b := minioBucket(t)
	_, err := b.open(nil).Acquire(testlock.Long(t), "a")
	require.ErrorContains(t, err, "ignores If-Match on a missing object")
	require.ErrorContains(t, err, "2025-09-06")
	require.NotContains(t, err.Error(), "ignores the conditions")
	require.Empty(t, b.keys(dir+"checks/missing"))
	b.check(b.admin).Require(t, "conditions", failure, "on a missing object")
}

// withPolicy returns a client of MinIO that has only the rights of these statements. It stands in
// for a newer release in the one condition that this one ignores.
func (b bucket) withPolicy(statements ...string) *awss3.Client {
	policy := strings.ReplaceAll(`{"Version":"2012-10-17","Statement":[`+strings.Join(statements, ",")+`]}`, "BUCKET", b.name)
	_, err := b.admin.PutBucketPolicy(b.t.Context(), &awss3.PutBucketPolicyInput{Bucket: &b.name, Policy: &policy})
	require.NoError(b.t, err)
	client := b.client(func(req *http.Request, server http.RoundTripper) (*http.Response, error) {
		if writes(req, "checks/missing-") {
			return refuse(req, http.StatusNotFound, "NoSuchKey")
		}
		// MinIO closes a connection after a 412 without saying so. After a race, the pool would be
		// full of those, and our client's short backoff could use up its attempts on them.
		req = req.Clone(req.Context())
		req.Close = true
		return server.RoundTrip(req)
	})
	return awss3.New(client.Options(), func(o *awss3.Options) { o.Credentials = aws.AnonymousCredentials{} })
}

// actions is the table of the page.
var actions = map[string]string{
	"s3:GetObject":    "BUCKET/" + dir + "*",
	"s3:PutObject":    "BUCKET/" + dir + "*",
	"s3:ListBucket":   "BUCKET",
	"s3:DeleteObject": "BUCKET/" + dir + "fences/*",
}

func allowAllBut(missing string) (statements []string) {
	for action, on := range actions {
		if action != missing {
			statements = append(statements, fmt.Sprintf(`{"Effect":"Allow","Principal":"*","Action":%q,"Resource":"arn:aws:s3:::%s"}`, action, on))
		}
	}
	return statements
}

func TestCheckNamesEachMissingAction(t *testing.T) {
	t.Parallel()
	for missing, want := range map[string]fencelock.Level{
		"s3:GetObject": failure, "s3:PutObject": failure, "s3:ListBucket": warning, "s3:DeleteObject": warning,
	} {
		t.Run(missing, func(t *testing.T) {
			b := minioBucket(t)
			client := b.withPolicy(allowAllBut(missing)...)
			if missing == "s3:DeleteObject" {
				b.check(client).RequireOnly(t) // locks do not need it
				require.NoError(t, b.uploads("old")(t.Context(), dir+"fences/a/uploads/0-a"))
			}
			fix := b.check(client).Require(t, "rights", want).Fix
			for action := range actions {
				require.Equal(t, action == missing, strings.Contains(fix, action), "%s in %q", action, fix)
			}
			granted := regexp.MustCompile(`allow (\S+) on (\S+?)[,;]?(?: |$)`).FindStringSubmatch(fix)
			statement := fmt.Sprintf(`{"Effect":"Allow","Principal":"*","Action":%q,"Resource":%q}`, granted[1], granted[2])
			b.check(b.withPolicy(append(allowAllBut(missing), statement)...)).RequireOnly(t)
		})
	}
}

func TestCheckSaysThatItHasNotTriedToDelete(t *testing.T) {
	inBubble(t, denies("DELETE", ""), func(t *testing.T, l *cas.Locker, _ *s3.Fence) {
		testlock.Check(t, l).Require(t, "rights", fencelock.LevelOK, "s3:DeleteObject was not tried")
	})
}

func TestAnAccountWithoutAPolicyGetsOneFailure(t *testing.T) {
	inBubble(t, func(req *http.Request, _ http.RoundTripper) (*http.Response, error) {
		return refuse(req, http.StatusForbidden, "AccessDenied")
	}, func(t *testing.T, l *cas.Locker, _ *s3.Fence) {
		found := testlock.Check(t, l)
		found.RequireOnly(t, "unknown trial", "failure rights")
		found.Require(t, "rights", failure, "s3:GetObject", "s3:PutObject", "s3:ListBucket")
	})
}

func TestAPolicyForSingleLocksIsNotTakenForAMissingListBucket(t *testing.T) {
	inBubble(t, func(req *http.Request, server http.RoundTripper) (*http.Response, error) {
		if strings.Contains(req.URL.Path, "locks/") && !strings.HasSuffix(req.URL.Path, "nightly") {
			return refuse(req, http.StatusForbidden, "AccessDenied")
		}
		return server.RoundTrip(req)
	}, func(t *testing.T, l *cas.Locker, _ *s3.Fence) {
		found := testlock.Check(t, l)
		found.RequireOnly(t, "unknown trial", "failure rights")
		found.Require(t, "rights", failure, "the check's own names are forbidden", "s3:GetObject")
	})
}

// Unlike MinIO, Amazon does not say that a key is missing to a client that may not list.
func TestCheckNamesListBucketIfAMissingKeyIsDenied(t *testing.T) {
	t.Parallel()
	b := fakeBucket(t)
	found := b.check(b.client(func(req *http.Request, server http.RoundTripper) (*http.Response, error) {
		resp, err := denies("GET", "list-type")(req, server)
		if err != nil || req.Method != http.MethodGet || resp.StatusCode != http.StatusNotFound {
			return resp, err
		}
		resp.Body.Close()
		return refuse(req, http.StatusForbidden, "AccessDenied")
	}))
	found.Require(t, "rights", failure, "allow s3:ListBucket on arn:aws:s3:::"+b.name+",", "the first use of a name")
}

func TestCheckReportsAMissingBucket(t *testing.T) {
	t.Parallel()
	b := fakeBucket(t)
	b.name = "missing"
	findings, err := b.open(nil).Check(t.Context())
	require.NoError(t, err)
	require.Regexp(t, "failure rights: [^;]*NoSuchBucket", fmt.Sprint(findings))
}

func TestBucketThatDemandsTheEncryptionHeader(t *testing.T) {
	b := minioBucket(t)
	client := b.withPolicy(slices.Concat(allowAllBut(""), []string{`{"Effect":"Deny","Principal":"*","Action":"s3:PutObject",` +
		`"Resource":"arn:aws:s3:::BUCKET/*","Condition":{"Null":{"s3:x-amz-server-side-encryption":"true"}}}`})...)
	b.check(client).Require(t, "rights", failure, "encryption header")
	b.check(encrypting(client)).RequireOnly(t)
	require.NoError(t, publish(t.Context(), encrypting(client), b.name, strings.NewReader("north,12")))
}
