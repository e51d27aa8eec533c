package mongo

import (
	"context"
	"errors"
	"os/exec"
	"reflect"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"
	"go.mongodb.org/mongo-driver/v2/mongo/readconcern"
	"go.mongodb.org/mongo-driver/v2/mongo/readpref"
	"go.mongodb.org/mongo-driver/v2/mongo/writeconcern"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testargs"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	"github.com/fencelock/fencelock/locktest"
)

// backend has no Stick, because a locked document does delay its batch; see maxBatch.
func backend(t *testing.T, addr string, settings func(addr string) *options.ClientOptions, scope locktest.Scope) locktest.Backend {
	locks := migrated(t, direct(addr))
	var clients spy
	on := func(t testing.TB, c *mongo.Collection, opts []fencelock.Option) locktest.Locker {
		l, err := New(c, opts...)
		require.NoError(t, err)
		return l
	}
	at := func(t testing.TB, addr string, opts []fencelock.Option) locktest.Locker {
		return on(t, connect(t, clients.on(settings(addr))).Collection(locks.Name()), opts)
	}
	ttl := 3 * time.Second
	if testing.Short() { // other packages run beside this one, and can delay a majority write
		ttl = 8 * time.Second
	}
	return locktest.Backend{
		New: func(t testing.TB, opts ...fencelock.Option) locktest.Locker { return at(t, addr, opts) },
		Via: func(t testing.TB, opts ...fencelock.Option) (locktest.Locker, locktest.Link) {
			link := testserver.Link{Proxy: testserver.NewProxy(t, addr)}
			return at(t, link.Addr(), opts), link
		},
		Refused: func(t testing.TB, opts ...fencelock.Option) locktest.Locker { return at(t, deadAddr(t), opts) },
		Broken: func(t testing.TB, opts ...fencelock.Option) locktest.Locker {
			return on(t, locks.Database().Client().Database("an invalid name").Collection("locks"), opts)
		},
		Delete: func(t testing.TB, name string) {
			_, err := locks.DeleteOne(testlock.Long(t), bson.M{"_id": "fencelock/" + name})
			require.NoError(t, err)
		},
		Residue:  func(t testing.TB) []string { return keysOf(t, locks, bson.M{"$expr": isTaken}) },
		Commands: func(testing.TB) int { return len(clients.commands()) },
		Worker:   func(testing.TB) *exec.Cmd { return locktest.Self(addrEnv+"="+addr, collectionEnv+"="+locks.Name()) },
		TTL:      ttl,
		Unfair:   true,
		Features: locktest.MinHold | locktest.Holder,
		Scope:    scope,
	}
}

func keysOf(t testing.TB, locks *mongo.Collection, filter bson.M) (keys []string) {
	for rec, err := range (driver{locks}).find(testlock.Long(t), filter) {
		require.NoError(t, err)
		keys = append(keys, rec.Key)
	}
	return keys
}

// deadAddr returns an address of this test at which no server answers.
func deadAddr(t testing.TB) string {
	proxy := testserver.NewProxy(t, testserver.SharedMongoDB(t).Addr())
	proxy.Cut()
	return proxy.Addr()
}

// unsuitable returns a client's options with every setting that the lock must ignore or bear.
func unsuitable(addr string) *options.ClientOptions {
	errCodec := errors.New("the application's codec was used")
	registry := bson.NewRegistry()
	for _, kind := range []reflect.Type{reflect.TypeFor[time.Time](), reflect.TypeFor[fencelock.Token](), reflect.TypeFor[bool]()} {
		registry.RegisterTypeEncoder(kind, bson.ValueEncoderFunc(func(bson.EncodeContext, bson.ValueWriter, reflect.Value) error { return errCodec }))
		registry.RegisterTypeDecoder(kind, bson.ValueDecoderFunc(func(bson.DecodeContext, bson.ValueReader, reflect.Value) error { return errCodec }))
	}
	return direct(addr).
		SetRegistry(registry).
		SetBSONOptions(&options.BSONOptions{IntMinSize: true, OmitEmpty: true, UseJSONStructTags: true}).
		SetWriteConcern(writeconcern.Unacknowledged()).
		SetReadConcern(readconcern.Linearizable()).
		SetReadPreference(readpref.Secondary()).
		SetServerAPIOptions(options.ServerAPI(options.ServerAPIVersion1).SetStrict(true)).
		SetRetryWrites(false).
		SetMaxPoolSize(1).
		SetTimeout(time.Minute)
}

func TestConformance(t *testing.T) {
	locktest.Run(t, backend(t, testserver.SharedMongoDB(t).Addr(), direct, locktest.ScopeDriver))
}

func TestConformanceOfTheCore(t *testing.T) {
	locktest.Run(t, backend(t, testserver.SharedMongoDB(t).Addr(), unsuitable, locktest.ScopeCore))
}

func TestConformanceOfTheOldestServer(t *testing.T) {
	skipIfShort(t)
	addr := testserver.StartOldMongoDB(t).Addr()
	locktest.Run(t, backend(t, addr, direct, locktest.ScopeCore))
	l := open(t, migrated(t, direct(addr)))
	sendEveryRequest(t.Context(), t, l, "n")
	testlock.Check(t, l).RequireOnly(t)
	updateCannotChangeTheToken(t, newCollection(t, direct(addr)))
}

// documents is a fencelock.Fence whose names are the ids of a collection.
type documents struct{ *mongo.Collection }

func (c documents) Admit(ctx context.Context, id string, t fencelock.Token) error {
	_, err := LoadOrInsert(ctx, c.Collection, id, t, bson.M{}, new(bson.M))
	return err
}

func TestConformanceOfTheFence(t *testing.T) {
	fence := documents{newCollection(t, shared(t))}
	locktest.RunFence(t, func(testing.TB) fencelock.Fence { return fence })
}

func TestArgumentsMayBeReused(t *testing.T) {
	locks, data := migrated(t, shared(t)), newCollection(t, shared(t))
	testargs.RunLocker(t, func(opts ...fencelock.Option) testargs.Locker { return open(t, locks, opts...) })
	testargs.RunFence(t, testargs.Name(), documents{data}.Admit)
	testargs.RunWrites(t, testargs.Name(), testargs.Store{
		Write: func(ctx context.Context, buf *testargs.Buffer, key string, token fencelock.Token, value string) error {
			var id testargs.Buffer
			doc, err := LoadOrInsert(ctx, data, id.String(key), token, bson.M{}, new(bson.M))
			id.Overwrite()
			if err != nil {
				return err
			}
			return doc.Update(ctx, set(bson.M{"value": buf.String(value)}))
		},
		Read: func(key string) string { return stored(t, data, key)["value"].(string) },
	})
}
