package option

import "errors"

// Invalid marks an error that refuses a name or an option for good, whatever state the servers are
// in. It does not change the text. The mark survives wrapping, so the command can tell that another
// attempt would be useless.
func Invalid(err error) error { return invalidError{err} }

// IsInvalid reports whether err is or wraps an error of Invalid.
func IsInvalid(err error) bool {
	_, ok := errors.AsType[invalidError](err)
	return ok
}

type invalidError struct{ error }

func (e invalidError) Unwrap() error { return e.error }
