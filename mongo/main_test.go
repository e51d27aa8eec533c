package mongo

import (
	"context"
	"crypto/rand"
	"maps"
	"os"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/event"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/locktest"
)

const (
	database = "test"

	// These tell a worker process where the locks are.
	addrEnv       = "FENCELOCK_WORKER_ADDR"
	collectionEnv = "FENCELOCK_WORKER_COLLECTION"
)

func TestMain(m *testing.M) {
	locktest.Work(func(opts ...fencelock.Option) (locktest.Locker, error) {
		client, err := mongo.Connect(direct(os.Getenv(addrEnv)))
		if err != nil {
			return nil, err
		}
		return New(client.Database(database).Collection(os.Getenv(collectionEnv)), opts...)
	})
	testserver.Main(m)
}

func skipIfShort(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make long-mongo runs it")
	}
}

// direct returns the options for one server. locktest would count the goroutines of a streaming
// monitor as the Locker's.
func direct(addr string) *options.ClientOptions {
	return options.Client().SetHosts([]string{addr}).SetDirect(true).SetServerMonitoringMode(options.ServerMonitoringModePoll)
}

// shared returns the options for the shared set of one member.
func shared(t testing.TB) *options.ClientOptions { return direct(testserver.SharedMongoDB(t).Addr()) }

func connect(t testing.TB, o *options.ClientOptions) *mongo.Database {
	client, err := mongo.Connect(o)
	require.NoError(t, err)
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(t.Context()), 200*time.Millisecond) // the server may be gone
		defer cancel()
		client.Disconnect(ctx)
	})
	return client.Database(database)
}

// newCollection returns a collection that does not exist yet, with a client of its own.
func newCollection(t testing.TB, o *options.ClientOptions) *mongo.Collection {
	return connect(t, o).Collection(rand.Text())
}

func migrated(t testing.TB, o *options.ClientOptions) *mongo.Collection {
	c := newCollection(t, o)
	require.NoError(t, Migrate(t.Context(), c))
	return c
}

func open(t testing.TB, c *mongo.Collection, opts ...fencelock.Option) *Locker {
	l, err := New(c, opts...)
	return testlock.Open(t, l, err)
}

// command returns a command whose name comes first, as the server demands.
func command(name string, value any, fields bson.M) bson.D {
	all := bson.D{{Key: name, Value: value}}
	for k, v := range fields {
		all = append(all, bson.E{Key: k, Value: v})
	}
	return all
}

func admin(t testing.TB, db *mongo.Database, name string, value any, fields bson.M) {
	t.Helper()
	require.NoError(t, db.Client().Database("admin").RunCommand(testlock.Long(t), command(name, value, fields)).Err())
}

// inSession returns a ctx with a new session of the client of c.
func inSession(t *testing.T, c *mongo.Collection) (context.Context, *mongo.Session) {
	session, err := c.Database().Client().StartSession()
	require.NoError(t, err)
	t.Cleanup(func() { session.EndSession(context.WithoutCancel(t.Context())) })
	return mongo.NewSessionContext(testlock.Long(t), session), session
}

// spy records the commands of clients.
type spy struct {
	mu   sync.Mutex
	sent []string
}

func (s *spy) on(o *options.ClientOptions) *options.ClientOptions {
	return o.SetMonitor(&event.CommandMonitor{Started: func(_ context.Context, e *event.CommandStartedEvent) {
		text := e.CommandName
		if text == "endSessions" {
			return
		}
		w, _ := e.Command.Lookup("writeConcern", "w").StringValueOK()
		if j, _ := e.Command.Lookup("writeConcern", "j").BooleanOK(); j && w == "majority" {
			text = "durable " + text
		}
		if mode, _ := e.Command.Lookup("$readPreference", "mode").StringValueOK(); mode == "secondary" {
			text += " on a secondary"
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		s.sent = append(s.sent, text)
	}})
}

func (s *spy) commands() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.sent)
}

// failCommands makes the shared server fail the next commands of the clients that have the test's
// name as their appName. The server has one such fail point, so the test must not be parallel.
func failCommands(t *testing.T, times int, name string, how bson.M) {
	db, data := connect(t, shared(t)), bson.M{"appName": t.Name(), "failCommands": bson.A{name}}
	maps.Copy(data, how)
	admin(t, db, "configureFailPoint", "failCommand", bson.M{"mode": bson.M{"times": times}, "data": data})
	t.Cleanup(func() { admin(t, db, "configureFailPoint", "failCommand", bson.M{"mode": "off"}) })
}
