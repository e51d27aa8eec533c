package mongo

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"io"
	"testing"

	"github.com/stretchr/testify/require"
	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

func createIndex(t *testing.T, c *mongo.Collection, field string, o *options.IndexOptionsBuilder) {
	_, err := c.Indexes().CreateOne(t.Context(), mongo.IndexModel{Keys: bson.M{field: 1}, Options: o})
	require.NoError(t, err)
}

func createCollection(t *testing.T, o *options.CreateCollectionOptionsBuilder) *mongo.Collection {
	c := newCollection(t, shared(t))
	require.NoError(t, c.Database().CreateCollection(t.Context(), c.Name(), o))
	return c
}

func TestCheckJudgesTheIndexes(t *testing.T) {
	locks := newCollection(t, shared(t))
	l := open(t, locks)
	testlock.Check(t, l).Require(t, "indexes", fencelock.LevelWarning, "Migrate")
	require.NoError(t, Migrate(t.Context(), locks))
	testlock.Check(t, l).RequireOnly(t)

	for field, o := range map[string]*options.IndexOptionsBuilder{
		"expires": options.Index().SetExpireAfterSeconds(0),
		"number":  options.Index().SetUnique(true).SetSparse(true),
	} {
		createIndex(t, locks, field, o.SetName(field))
		testlock.Check(t, l).Require(t, "indexes", fencelock.LevelWarning, field)
		require.NoError(t, locks.Indexes().DropOne(t.Context(), field))
	}
}

func TestCheckJudgesTheCollection(t *testing.T) {
	for text, o := range map[string]*options.CreateCollectionOptionsBuilder{
		"capped":    options.CreateCollection().SetCapped(true).SetSizeInBytes(4096),
		"collation": options.CreateCollection().SetCollation(&options.Collation{Locale: "en", Strength: 2}),
	} {
		testlock.Check(t, open(t, createCollection(t, o))).Require(t, "collection", fencelock.LevelWarning, text)
	}
}

func readMessage(r *bufio.Reader) ([]byte, error) {
	size, err := r.Peek(4)
	if err != nil {
		return nil, err
	}
	message := make([]byte, binary.LittleEndian.Uint32(size))
	_, err = io.ReadFull(r, message)
	return message, err
}

// A proxy lets the server announce the wire version of 4.4. The client itself refuses older ones.
func TestCheckReportsAnOldServer(t *testing.T) {
	proxy := testserver.NewFilteringProxy(t, testserver.SharedMongoDB(t).Addr(), readMessage, func(testserver.ProxyLink) testserver.Filter {
		return func(_ testserver.Direction, message []byte) []byte {
			if _, value, found := bytes.Cut(message, []byte("maxWireVersion\x00")); found {
				binary.LittleEndian.PutUint32(value, 9)
			}
			return message
		}
	})
	l := open(t, newCollection(t, direct(proxy.Addr())))
	testlock.Check(t, l).Require(t, "version", fencelock.LevelFailure, "older than MongoDB 5.0")
}

func TestCheckWarnsOfAnArbiter(t *testing.T) {
	skipIfShort(t)
	primary, arbiter := testserver.StartMongoDBPrimary(t), testserver.StartMongoDB(t, "--replSet=test")
	locks := migrated(t, direct(primary.Addr()))
	admin(t, locks.Database(), "setDefaultRWConcern", 1, bson.M{"defaultWriteConcern": bson.M{"w": 1}})
	admin(t, locks.Database(), "replSetReconfig", bson.M{"_id": "test", "version": 2, "members": bson.A{
		bson.M{"_id": 0, "host": primary.Addr()},
		bson.M{"_id": 1, "host": arbiter.Addr(), "arbiterOnly": true},
	}}, nil)
	testlock.Check(t, open(t, locks)).Require(t, "members", fencelock.LevelWarning, "arbiter")
}
