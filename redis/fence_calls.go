package redis

import (
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/fencelock/fencelock/internal/claim"
)

// calls numbers the writes of a Fence. With each write, the server gets the numbers of all writes whose callers are waiting.
// It refuses all other earlier ones: their callers have given up, and may have written something else since.
type calls struct {
	id string // random, so that Fences of different processes do not disturb each other

	mu   sync.Mutex
	last int64
	open map[string][]int64 // by name of the fence: the writes whose callers are waiting, in rising order
}

// begin returns the number of a new write, and for each name its token and the numbers of its open
// writes, as fence.lua takes them.
func (c *calls) begin(claims claim.List) (number int64, open []string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.last++
	for _, each := range claims {
		c.open[each.Name] = append(c.open[each.Name], c.last)
		open = append(open, each.Token.String(), strings.Trim(fmt.Sprint(c.open[each.Name]), "[]"))
	}
	return c.last, open
}

func (c *calls) end(claims claim.List, number int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, each := range claims {
		open := c.open[each.Name]
		i, _ := slices.BinarySearch(open, number)
		if open = slices.Delete(open, i, i+1); len(open) == 0 {
			delete(c.open, each.Name)
		} else {
			c.open[each.Name] = open
		}
	}
}
