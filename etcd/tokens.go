package etcd

import (
	"context"
	"fmt"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/lease"
)

// Tokens implements [fencelock.TokenSource]. Each call writes to the cluster, and the revision of the write gives the token,
// as with a Locker. Tokens is safe for concurrent use.
type Tokens struct{ records }

// NewTokens returns a token source. It neither closes nor changes the client. The only option is [fencelock.Prefix].
func NewTokens(client *clientv3.Client, opts ...fencelock.Option) (*Tokens, error) {
	r, err := newRecords("NewTokens", client, opts)
	if err != nil {
		return nil, err
	}
	return &Tokens{r}, nil
}

// Next returns a token that is greater than all tokens that were issued before on this cluster, for any name.
func (t *Tokens) Next(ctx context.Context, name string) (fencelock.Token, error) {
	if err := lease.CheckName(name); err != nil {
		return 0, err
	}
	resp, err := preferLeader(ctx, func(ctx context.Context) (*clientv3.PutResponse, error) {
		return t.client.Put(ctx, sibling(t.prefix, "tokens"), "")
	})
	var token fencelock.Token
	if err == nil {
		token, err = firstToken(resp.Header.Revision) // the reply to a write has the revision of that write
	}
	if err != nil {
		return 0, fmt.Errorf("fencelock: next token of %q: %w", name, err)
	}
	return token, nil
}
