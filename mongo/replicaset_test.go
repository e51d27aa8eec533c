package mongo

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"

	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

type member struct {
	*testserver.MongoDB
	admin *mongo.Database
}

// is asks for a flag of the reply to hello.
func (m member) is(t *testing.T, state string) bool {
	hello, err := m.admin.RunCommand(testlock.Long(t), bson.M{"hello": 1}).Raw()
	return err == nil && hello.Lookup(state).Boolean()
}

// members are a replica set, or a part of it.
type members []member

// startReplicaSet starts three members with the default election timeout. A new primary does not
// catch up, so an election rolls back as much as it may.
func startReplicaSet(t *testing.T) members { return startMembers(t, 3) }

// startSetWithArbiter returns the two members that have data.
func startSetWithArbiter(t *testing.T) members { return startMembers(t, 2) }

func startMembers(t *testing.T, withData int) (all members) {
	var config bson.A
	for id := range 3 {
		server := testserver.StartMongoDB(t, "--replSet=test")
		all = append(all, member{server, connect(t, direct(server.Addr())).Client().Database("admin")})
		config = append(config, bson.M{"_id": id, "host": server.Addr(), "arbiterOnly": id >= withData})
	}
	settings := bson.M{"catchUpTimeoutMillis": 0, "catchUpTakeoverDelayMillis": -1}
	admin(t, all[0].admin, "replSetInitiate", bson.M{"_id": "test", "members": config, "settings": settings}, nil)
	all[:withData].awaitHealth(t)
	return all[:withData]
}

func (ms members) options() *options.ClientOptions {
	var hosts []string
	for _, m := range ms {
		hosts = append(hosts, m.Addr())
	}
	return options.Client().SetHosts(hosts).SetReplicaSet("test")
}

// await allows for several rounds of an election.
func await(t *testing.T, what string, done func() bool) {
	t.Helper()
	require.Eventually(t, done, 90*time.Second, 100*time.Millisecond, what)
}

// awaitHealth waits until one member is the primary, and all others are secondaries.
func (ms members) awaitHealth(t *testing.T) (primary member, secondaries members) {
	await(t, "a primary and its secondaries", func() bool {
		i := slices.IndexFunc(ms, func(m member) bool { return m.is(t, "isWritablePrimary") })
		if i < 0 {
			return false
		}
		primary, secondaries = ms[i], slices.Concat(ms[:i], ms[i+1:])
		return !slices.ContainsFunc(secondaries, func(m member) bool { return !m.is(t, "secondary") })
	})
	return primary, secondaries
}

func (ms members) stopReplication(t *testing.T) (resume func()) {
	configure := func(mode string) {
		for _, m := range ms {
			admin(t, m.admin, "configureFailPoint", "stopReplProducer", bson.M{"mode": mode})
		}
	}
	configure("alwaysOn")
	return func() { configure("off") }
}

// stepUp lets the members stand for election in turn, because one that lags cannot win.
func (ms members) stepUp(t *testing.T) {
	await(t, "a member steps up", func() bool {
		return slices.ContainsFunc(ms, func(m member) bool {
			return m.admin.RunCommand(testlock.Long(t), bson.M{"replSetStepUp": 1}).Err() == nil
		})
	})
}
