// Package checkup is the frame in which every backend asks about its set-up for Check. A backend
// lists its [Question]s in a [Survey], and the engine adds the trial to the resulting [Report].
//
// Every finding keeps four rules:
//
//   - Its fix is safe on a server that has data, names its cost to other clients, and serves both
//     Go programmers and users of the command. A fix that changes the server's persistence or
//     replication has no commands: it warns of the wrong way, and ends with [Steps].
//   - Asking disturbs nothing, and writes nothing to a replica.
//   - "ok" is verified. What is only inferred is "unknown".
//   - "failure" is proven, and one cause gives one finding.
package checkup

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/fencelock/fencelock"
)

// Trial is the id of the trial's finding. A [Question] with this id gives the zero [Answer] if the
// trial can run. Any other answer takes the trial's place.
const Trial = "trial"

// WakeUp is the id of the finding that waiters are not woken. If a [Survey] has found that, the
// trial does not look for it again.
const WakeUp = "wake-up"

// Answer is what a [Question] has found. The zero Answer gives no finding.
type Answer struct {
	findings   []fencelock.Finding // without their id
	skipsTrial bool
	endsSurvey bool
}

func answer(level fencelock.Level, message, fix string) Answer {
	return Answer{findings: []fencelock.Finding{{Level: level, Message: message, Fix: fix}}}
}

// OK says what has been verified.
func OK(message string) Answer { return answer(fencelock.LevelOK, message, "") }

// Unknown says what the server does not tell, and how to look it up.
func Unknown(message, fix string) Answer { return answer(fencelock.LevelUnknown, message, fix) }

// Warning says what a crash, a failover or a full server can do.
func Warning(message, fix string) Answer { return answer(fencelock.LevelWarning, message, fix) }

// Failure says what has been proven not to work.
func Failure(message, fix string) Answer { return answer(fencelock.LevelFailure, message, fix) }

// Forbidden is the answer if the server denies the names of the check. It proves nothing about
// other names, which an account may have been granted one by one.
func Forbidden(err error, fix string) Answer {
	return Failure("the check's own names are forbidden, so the trial cannot run; "+
		"your locks fail too, unless their names are allowed: "+err.Error(), fix)
}

// Steps returns the end of a fix whose procedure stands in a section of the manual, such as
// "docs/redis.md#persistence".
func Steps(section string) string { return "; follow the steps in " + manual + section }

// See returns the end of an error that has several possible causes. section lists them, under
// Troubleshooting in the manual.
func See(section string) string { return " (see " + manual + section + ")" }

const manual = "https://github.com/fencelock/fencelock/blob/main/"

// AskAboutPromotion begins the fix for a primary that misses its replica. After a failover, the
// wait for that replica is all that keeps the former primary from granting locks.
func AskAboutPromotion(replica string) string {
	return "first find out whether a " + replica + " was promoted in place of this server; if so, stop this server, " +
		"because there can be two holders if it accepts writes; if this server is the new primary, keep it running"
}

// SkipTrial returns a as the reason to leave the trial out, because it would do harm or fail for
// the same cause. The trial's finding is then unknown, and points to this one.
func (a Answer) SkipTrial() Answer {
	a.skipsTrial = true
	return a
}

// EndSurvey returns a as the last answer of its [Survey], because the remaining questions would
// fail for the same cause. It does not imply [Answer.SkipTrial].
func (a Answer) EndSurvey() Answer {
	a.endsSurvey = true
	return a
}

// And returns the findings of both answers, for a question that finds several causes.
func (a Answer) And(b Answer) Answer {
	return Answer{slices.Concat(a.findings, b.findings), a.skipsTrial || b.skipsTrial, a.endsSurvey || b.endsSurvey}
}

// Or returns a, or b if a has no finding.
func (a Answer) Or(b Answer) Answer {
	if a.findings == nil {
		return b
	}
	return a
}

// Question is one row of a [Survey].
type Question struct {
	ID string
	// Ask's answer is dropped if it returns an error.
	Ask func(ctx context.Context) (Answer, error)
	// LookUp is the fix if the server refuses to answer. Without it, a refusal ends the check.
	LookUp string
}

// Known returns a question that needs no request.
func Known(id string, a Answer) Question {
	return Question{ID: id, Ask: func(context.Context) (Answer, error) { return a, nil }}
}

// Survey is the questions for one server.
type Survey struct {
	Server    string // names the server for [Merge]
	Questions []Question

	// Refused reports whether an error is the reply of a server that does not tell. The finding is
	// then unknown. Every other error ends the check, and so does each one if Refused is nil.
	Refused func(error) bool
}

// Report is the result of a [Survey].
type Report struct {
	Server   string
	Findings []fencelock.Finding
	NoTrial  string // the id of the first finding because of which the trial is left out
}

// Run asks the questions in their order. Beside an error, it returns the findings so far.
func (s Survey) Run(ctx context.Context) (Report, error) {
	r := Report{Server: s.Server}
	for _, q := range s.Questions {
		a, err := q.Ask(ctx)
		if err != nil {
			if ctx.Err() != nil || s.Refused == nil || q.LookUp == "" || !s.Refused(err) {
				return r, err
			}
			a = Unknown("the server does not tell: "+err.Error(), q.LookUp)
		}
		for _, f := range a.findings {
			if q.ID == Trial && f.Level == fencelock.LevelOK {
				continue // only the trial itself can say that
			}
			f.ID = q.ID
			r.Findings = append(r.Findings, f)
			if a.skipsTrial || q.ID == Trial {
				r.NoTrial = cmp.Or(r.NoTrial, q.ID)
			}
		}
		if a.endsSurvey {
			break
		}
	}
	return r, nil
}

// Run asks questions that the server cannot refuse, or that handle a refusal themselves.
func Run(ctx context.Context, questions ...Question) (Report, error) {
	return Survey{Questions: questions}.Run(ctx)
}

// And returns the findings of both reports.
func (r Report) And(next Report) Report {
	return Report{r.Server, slices.Concat(r.Findings, next.Findings), cmp.Or(r.NoTrial, next.NoTrial)}
}

// Merge joins the reports of several servers. Findings that they have in common become one, and if
// there is more than one server, each finding says which it is about.
func Merge(reports []Report) (merged Report) {
	servers := make(map[fencelock.Finding][]string)
	var ids []string
	for _, r := range reports {
		merged.NoTrial = cmp.Or(merged.NoTrial, r.NoTrial)
		for _, f := range r.Findings {
			if servers[f] == nil {
				merged.Findings, ids = append(merged.Findings, f), append(ids, f.ID)
			}
			servers[f] = append(servers[f], r.Server)
		}
	}
	slices.SortStableFunc(merged.Findings, func(a, b fencelock.Finding) int {
		return cmp.Compare(slices.Index(ids, a.ID), slices.Index(ids, b.ID))
	})
	if len(reports) == 1 {
		return merged
	}
	for i, f := range merged.Findings {
		about := strings.Join(servers[f], ", ")
		if len(servers[f]) == len(reports) {
			about = fmt.Sprintf("all %d servers", len(reports))
		}
		merged.Findings[i].Message = about + ": " + f.Message
	}
	return merged
}

// WithoutTrial returns the findings of a check whose trial is left out. The trial's come first.
func (r Report) WithoutTrial() []fencelock.Finding {
	var trial, others []fencelock.Finding
	for _, f := range r.Findings {
		if f.ID == Trial {
			trial = append(trial, f)
		} else {
			others = append(others, f)
		}
	}
	if trial == nil {
		trial = Unknown("not run, because of the finding "+r.NoTrial, "see that finding, and check again").findings
		trial[0].ID = Trial
	}
	return append(trial, others...)
}

// Store is a cas.Store of this repository. Unlike a cas.Checker, it can leave the trial out.
type Store interface {
	// Survey gets the keys of the two records that a trial uses unless checks overlap.
	Survey(ctx context.Context, trialKeys []string) (Report, error)
	// Interrupted reports whether an error is the server's reply that it cannot serve right now.
	Interrupted(err error) bool
}
