package etcd

import (
	"context"

	"google.golang.org/grpc/metadata"
)

// withoutHeaders drops the outgoing gRPC metadata of ctx, which a handler may have forwarded from
// its own request. etcd would take an authorization header for a login, and a header that is
// refused would also fail the other waiters that an attempt serves.
//
// It does not check whether ctx has any, because the caller may have returned and reused its ctx.
func withoutHeaders(ctx context.Context) context.Context {
	return metadata.NewOutgoingContext(ctx, nil)
}
