package mem

import (
	"cmp"
	"context"
	"strings"
	"sync"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/option"
)

// Tokens is a [fencelock.TokenSource] in memory. It counts from 1 for each name.
// It is safe for concurrent use.
type Tokens struct {
	mu   sync.Mutex
	last map[string]fencelock.Token
}

var _ fencelock.TokenSource = (*Tokens)(nil)

// NewTokens returns a source that has not issued any tokens.
func NewTokens() *Tokens { return &Tokens{last: make(map[string]fencelock.Token)} }

// Next returns the next token for name. It fails only if name is invalid or ctx has ended.
func (tokens *Tokens) Next(ctx context.Context, name string) (fencelock.Token, error) {
	if err := cmp.Or(option.CheckName(name), ctx.Err()); err != nil {
		return 0, err
	}
	tokens.mu.Lock()
	defer tokens.mu.Unlock()
	tokens.last[strings.Clone(name)]++
	return tokens.last[name], nil
}
