package etcd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// surveyTimeout is how long an endpoint may take to answer.
const surveyTimeout = 10 * time.Second

// survey is what the endpoints of a client say about their cluster. check.go judges it.
type survey struct {
	answers []answer     // of the endpoints that have told their status
	voters  []*pb.Member // the members that are no learners; empty if no endpoint has told them
	refusal error        // of an endpoint that does not tell the client's user
	silence error        // of an endpoint that has not answered
}

// reached returns how many voters have told their status.
func (s survey) reached() (n int) {
	for _, m := range s.voters {
		if slices.ContainsFunc(s.answers, func(a answer) bool { return a.status.Header.GetMemberId() == m.ID }) {
			n++
		}
	}
	return n
}

// answer is what one endpoint says.
type answer struct {
	endpoint string // without a password
	status   *pb.StatusResponse
	members  []*pb.Member
	err      error
}

// takeSurvey asks all endpoints at once. It returns an error if none answers.
func takeSurvey(ctx context.Context, client *clientv3.Client) (s survey, err error) {
	if client.Ctx().Err() != nil {
		return s, errClientClosed
	}
	endpoints := client.Endpoints()
	answers := make([]answer, len(endpoints))
	var asking sync.WaitGroup
	for i, endpoint := range endpoints {
		asking.Go(func() { answers[i] = ask(ctx, client, endpoint) })
	}
	asking.Wait()
	for _, a := range answers {
		if a.status != nil {
			s.answers = append(s.answers, a)
		}
		if len(a.members) > 0 {
			s.voters = slices.DeleteFunc(a.members, (*pb.Member).GetIsLearner)
		}
		switch {
		case hadNoEffect(a.err):
			s.refusal = a.err
		case a.err != nil:
			s.silence = fmt.Errorf("%s: %w", a.endpoint, a.err)
		}
	}
	if len(s.answers) == 0 && s.refusal == nil {
		return s, cmp.Or(s.silence, errors.New("etcd: the client has no endpoints"))
	}
	return s, ctx.Err()
}

// ask asks one endpoint, on a connection of its own, because the client's takes turns among all.
func ask(ctx context.Context, client *clientv3.Client, endpoint string) answer {
	ctx, cancel := context.WithTimeout(withoutHeaders(ctx), surveyTimeout)
	defer cancel()
	a := dialAndAsk(ctx, client, endpoint)
	a.endpoint, a.err = endpoint, clientv3.ContextError(ctx, a.err)
	if _, host, hasUser := strings.CutLast(endpoint, "@"); hasUser {
		a.endpoint = host
		if a.err != nil && !hadNoEffect(a.err) { // gRPC quotes the address
			a.err = errors.New("no answer; pass the user in clientv3.Config, not in the endpoint")
		}
	}
	return a
}

func dialAndAsk(ctx context.Context, client *clientv3.Client, endpoint string) (a answer) {
	conn, err := client.Dial(endpoint)
	if err != nil {
		return answer{err: err}
	}
	defer func() { _ = conn.Close() }()
	a.status, err = pb.NewMaintenanceClient(conn).Status(ctx, new(pb.StatusRequest))
	if a.err = rpctypes.Error(err); err != nil && !hadNoEffect(a.err) || a.status.GetIsLearner() {
		return a // a learner does not list the members
	}
	list, err := pb.NewClusterClient(conn).MemberList(ctx, new(pb.MemberListRequest))
	a.members, a.err = list.GetMembers(), cmp.Or(a.err, rpctypes.Error(err))
	return a
}
