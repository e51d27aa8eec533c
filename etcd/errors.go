package etcd

import (
	"errors"
	"fmt"
	"strings"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/fencelock/fencelock"
)

func code(err error) codes.Code {
	var e rpctypes.EtcdError
	if errors.As(err, &e) {
		return e.Code()
	}
	return status.Code(err)
}

// hadNoEffect reports whether the server has refused a request, so that it has not changed anything
// and never will. The server checks a transaction's size, its permissions, its leases and its
// revisions before it applies any part of it.
func hadNoEffect(err error) bool {
	switch code(err) {
	case codes.InvalidArgument, codes.NotFound, codes.PermissionDenied, codes.Unauthenticated,
		codes.FailedPrecondition, codes.OutOfRange, codes.Unimplemented:
		return true
	}
	// Other errors with its code, ResourceExhausted, can follow the effect: that of isNoSpace, and
	// gRPC's own for a reply that is too large.
	return errors.Is(err, rpctypes.ErrTooManyRequests)
}

// isNoSpace reports whether the server has reached its quota. It may have applied the request all
// the same (see quotaApplierV3 in its source), but it will not do so later.
func isNoSpace(err error) bool { return errors.Is(err, rpctypes.ErrNoSpace) }

// isTemporary reports whether a request failed because a member restarts or the cluster changes its leader. For a request that
// was dropped at that moment, the server has no separate error code.
func isTemporary(err error) bool {
	return code(err) == codes.Unavailable || strings.Contains(err.Error(), "raft proposal dropped")
}

// isDenied reports whether the user lacks a permission.
func isDenied(err error) bool { return code(err) == codes.PermissionDenied }

func isLeaseNotFound(err error) bool { return errors.Is(err, rpctypes.ErrLeaseNotFound) }

// leaseEnded is what those who use a lease get when it ends. A new attempt, on another lease, may succeed.
func leaseEnded(cause error) error {
	return &fencelock.LostError{Reason: fencelock.SessionGone, Cause: fmt.Errorf("etcd: the lease has ended: %w", cause)}
}
