package option

import (
	"fmt"
	"slices"
	"time"
)

// limit is the longest duration that a backend can handle for one option.
type limit struct {
	field   Field
	longest time.Duration
	why     string
}

// Limit declares the longest duration that a backend can handle for f, which is TTL, Wait, MinHold
// or Backoff (its maximum). It returns an error if the value in s is longer. The engine refuses
// longer values of later calls before it sends anything. why completes the message, as in
// "PostgreSQL counts the idle time of a session in 32 bits".
//
// The engine itself works with every duration. So a backend needs a limit only where its server has
// one that it cannot hide, and the limit is the server's own: a lower one would break programs.
func (s *Set) Limit(f Field, longest time.Duration, why string) error {
	s.limits = append(slices.Clip(s.limits), limit{f, longest, why}) // copies of a Set share the slice
	return s.CheckLimits()
}

// CheckLimits refuses durations that are longer than Limit allows.
func (s *Set) CheckLimits() error {
	for _, l := range s.limits {
		if err := CheckLongest(l.field.String(), s.duration(l.field), l.longest, l.why); err != nil {
			return err
		}
	}
	return nil
}

// CheckLongest refuses a d that is longer than longest. Backends call it for their own options.
// name is the option's name as users write it.
func CheckLongest(name string, d, longest time.Duration, why string) error {
	if d > longest {
		return fmt.Errorf("option %s(%v) is too long: the maximum is %v, because %s", name, d, longest, why)
	}
	return nil
}

func (s *Set) duration(f Field) time.Duration {
	switch f {
	case TTL:
		return s.TTL
	case Wait:
		return s.Wait
	case MinHold:
		return s.MinHold
	case Backoff:
		return s.BackoffMax
	}
	panic(fmt.Sprintf("option %v is not a duration", f))
}
