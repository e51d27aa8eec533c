package s3

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	awss3 "github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/fencelock/fencelock/cas"
	"github.com/fencelock/fencelock/internal/backoff"
	"github.com/fencelock/fencelock/internal/checkup"
)

const (
	racers   = 8
	maxRaces = 10

	// raceTime is when no further race begins. SeaweedFS takes seconds for concurrent writes.
	raceTime = 3 * time.Second

	// stragglerWait is how long a race goes on once the server has decided two of its writes.
	// SeaweedFS lets the last of eight wait for up to 35 s, and the engine gives Check only 30 s.
	stragglerWait = 3 * time.Second

	// These never exist, because cas.SafeName gives no underscore.
	noLock   = locksDir + "_check"
	noUpload = "fences/_check/uploads/0"

	fixServer = "use another server or a newer release, such as SeaweedFS 4.18 or MinIO 2025-10-24; see docs/s3.md"
)

var _ checkup.Store = store{}

// Survey implements checkup.Store.
func (s store) Survey(ctx context.Context, _ []string) (checkup.Report, error) {
	return checkup.Run(ctx, question("rights", s.folder.checkRights), question("conditions", s.folder.checkConditions))
}

// Interrupted implements checkup.Store.
func (store) Interrupted(err error) bool { return statusCode(err)/100 == 5 }

// question turns the error of a server that has answered into a finding.
func question(id string, ask func(context.Context) (checkup.Answer, error)) checkup.Question {
	return checkup.Question{ID: id, Ask: func(ctx context.Context) (checkup.Answer, error) {
		a, err := ask(ctx)
		switch {
		case errors.Is(err, cas.ErrThrottled):
			return checkup.Unknown(err.Error(), "check again when the server is less busy"), nil
		case errorCode(err) == "NoSuchBucket":
			return fatal(checkup.Failure(err.Error(), "create the bucket, or correct its name")), nil
		case errors.Is(err, cas.ErrDenied):
			return fatal(checkup.Failure(err.Error(), fixServer)), nil
		}
		return a, err
	}}
}

// fatal marks a failure that the later questions and the trial would only find again.
func fatal(a checkup.Answer) checkup.Answer { return a.SkipTrial().EndSurvey() }

func isDenied(err error) bool { return errorCode(err) == "AccessDenied" }

// checkRights gives one finding, because one policy is the cause of all that is denied.
func (f *folder) checkRights(ctx context.Context) (checkup.Answer, error) {
	path := randomCheckPath()
	_, put := f.accepts(ctx, path, "")
	if put != nil && !isDenied(put) {
		return checkup.Answer{}, put
	}
	_, get := f.get(ctx, path)
	_, getMissing := f.get(ctx, noLock)
	fences, list := f.client.ListObjectsV2(ctx, &awss3.ListObjectsV2Input{Bucket: &f.bucket, Prefix: f.key("fences/"), MaxKeys: aws.Int32(1)})
	var del error
	hasFence := list == nil && len(fences.Contents) > 0
	if hasFence { // without a fence, nothing is ever deleted
		_, del = f.client.DeleteObject(ctx, &awss3.DeleteObjectInput{Bucket: &f.bucket, Key: f.key(noUpload)})
	}
	for _, err := range []error{get, getMissing, f.explain("fences/", list), f.explain(noUpload, del)} {
		if err != nil && !isDenied(err) {
			return checkup.Answer{}, err
		}
	}

	var denied, fixes []string
	add := func(action, resource, result string) {
		denied, fixes = append(denied, action+", so "+result), append(fixes, "allow "+action+" on "+resource)
	}
	bucket := f.bucket
	if !strings.HasPrefix(bucket, "arn:") {
		bucket = "arn:aws:s3:::" + bucket
	}
	objects := bucket + "/" + f.dir
	const revealsKeys = ", which shows the account the names of all keys in the bucket"
	if put == nil && get == nil && list == nil && getMissing != nil {
		return fatal(checkup.Forbidden(getMissing, "in the account's policy, allow s3:GetObject and s3:PutObject on "+objects+locksDir+"*, "+
			"and s3:ListBucket without a condition on "+bucket+revealsKeys)), nil
	}
	if put != nil {
		add("s3:PutObject", objects+"* (if the bucket demands an encryption header or kms:GenerateDataKey, see docs/s3.md)", "locks do not work")
	}
	if get != nil {
		add("s3:GetObject", objects+"*, and with KMS also kms:Decrypt", "locks do not work")
	}
	switch { // the read of a missing key needs both actions
	case list != nil && getMissing != nil:
		add("s3:ListBucket", bucket+revealsKeys, "the first use of a name fails")
	case list != nil:
		add("s3:ListBucket", bucket+revealsKeys, "a fence cannot be pruned, and on Amazon S3 the first use of a name fails")
	}
	if del != nil {
		add("s3:DeleteObject", objects+"fences/*", "a fence cannot be pruned, and replaced uploads stay")
	}
	message, fix := "the server denies "+strings.Join(denied, "; and "), "in the account's policy, "+strings.Join(fixes, "; ")
	switch {
	case put != nil || get != nil || getMissing != nil:
		return fatal(checkup.Failure(message, fix)), nil //nolint:nilerr // the denials are the finding
	case denied != nil:
		return checkup.Warning(message, fix), nil
	case !hasFence:
		return checkup.OK("may get, put and list; s3:DeleteObject was not tried, because only fences need it, and none exists yet"), nil
	}
	return checkup.OK("may get, put, list and delete"), nil
}

// checkConditions races writes with the same ETag. They meet more closely than the attempts of the
// trial, each of which reads first.
func (f *folder) checkConditions(ctx context.Context) (checkup.Answer, error) {
	if err := f.check(ctx); err != nil {
		return checkup.Answer{}, err
	}
	path := randomCheckPath()
	if _, err := f.accepts(ctx, path, ""); err != nil {
		return checkup.Answer{}, err
	}
	races, writes := 0, 0
	for start := time.Now(); races < maxRaces && time.Since(start) < raceTime; {
		winners, refused, err := f.race(ctx, path)
		switch {
		case winners > 1:
			return fatal(checkup.Failure(fmt.Sprintf("the server's conditions are not atomic: it has accepted %d writes for one ETag, "+
				"so there can be two holders, and a fence can admit a stale one", winners), fixServer)), nil
		case winners == 1:
			races, writes = races+1, writes+winners+refused
		case err == nil: // all were throttled, which shows nothing
			err = backoff.Sleep(ctx, time.Second)
		}
		if err != nil {
			return checkup.Answer{}, err
		}
	}
	if races == 0 {
		return checkup.Answer{}, fmt.Errorf("no race of conditional writes had a winner: %w", cas.ErrThrottled)
	}
	return checkup.OK(fmt.Sprintf("false conditions are refused; no two winners among %d answered writes, sent %d at a time", writes, racers)), nil
}

// race returns how many of the writes that replace one version have succeeded, and how many were
// refused. Those that were throttled or cut off count as neither.
func (f *folder) race(ctx context.Context, path string) (winners, refused int, err error) {
	s, err := f.get(ctx, path)
	if err != nil {
		return 0, 0, err
	}
	racing, cancel := context.WithCancel(ctx)
	defer cancel()
	results := make(chan error, racers)
	for range racers {
		go func() {
			_, putErr := f.swap(racing, path, newCheckData(), s.Version)
			results <- putErr
		}()
	}
	var cutOff *time.Timer
	for range racers {
		switch putErr := <-results; {
		case putErr == nil:
			winners++
		case errors.Is(putErr, cas.ErrConflict):
			refused++
		case errors.Is(putErr, cas.ErrThrottled):
		case ctx.Err() == nil && racing.Err() != nil: // cut off
		default:
			err = cmp.Or(err, putErr)
		}
		if winners+refused == 2 && cutOff == nil {
			cutOff = time.AfterFunc(stragglerWait, cancel)
			defer cutOff.Stop()
		}
	}
	return winners, refused, err
}
