package s3

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"time"

	awshttp "github.com/aws/aws-sdk-go-v2/aws/transport/http"

	"github.com/fencelock/fencelock/cas"
	"github.com/fencelock/fencelock/internal/backoff"
)

const (
	maxThrottled  = 5 // repetitions of a write
	maxRetryAfter = time.Minute
)

// pause is exponential backoff with jitter, up to half a second.
func pause(ctx context.Context, round int) error {
	return backoff.Sleep(ctx, rand.N(2*time.Millisecond<<min(round, 8)))
}

// outlastThrottling repeats a write that the server has throttled. It waits for at least a second,
// because Cloudflare's R2 allows one write a second to a key.
func outlastThrottling(ctx context.Context, write func() error) error {
	for round := 0; ; round++ {
		err := write()
		throttled, ok := errors.AsType[*cas.ThrottledError](err)
		if !ok || round == maxThrottled {
			return err
		}
		wait := min(max(throttled.RetryAfter, time.Second), maxRetryAfter)
		if ended := backoff.Sleep(ctx, wait+rand.N(wait/4)); ended != nil {
			return fmt.Errorf("%w (%w)", ended, err)
		}
	}
}

// retryAfter returns the header Retry-After of a refusal, or zero unless it is a number of seconds.
func retryAfter(err error) time.Duration {
	resp, ok := errors.AsType[*awshttp.ResponseError](err)
	if !ok {
		return 0
	}
	seconds, _ := strconv.ParseUint(resp.Response.Header.Get("Retry-After"), 10, 31)
	return time.Duration(seconds) * time.Second
}
