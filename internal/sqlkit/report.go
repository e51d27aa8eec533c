package sqlkit

import (
	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/option"
)

// ReportKey is the key of [Report], for lease.Options.
const ReportKey option.Of[func(string)] = "migrate.Report"

// Report is an option of Migrate for the command. f is called for each step that this call has
// carried out, after the step is committed. If the tables were up to date, it is not called.
func Report(f func(step string)) fencelock.Option {
	return func(s *option.Set) { s.Put(ReportKey, f) }
}

// Reporter returns the function of [Report], or one that does nothing.
func Reporter(set option.Set) func(step string) {
	if f, _ := set.Own(ReportKey); f != nil {
		return f
	}
	return func(string) {}
}
