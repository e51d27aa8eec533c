//go:build linux

package failover

import (
	"context"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testlock"
	"github.com/fencelock/fencelock/internal/test/testserver"
	mongolock "github.com/fencelock/fencelock/mongo"
)

func TestMongoDB(t *testing.T) {
	inNamespace(t)
	members := make(map[string]server)
	var config []bson.M
	for id := range 3 {
		member := testserver.StartMongoDB(t, "--replSet=test")
		members[member.Addr()] = member
		config = append(config, bson.M{"_id": id, "host": member.Addr()})
	}
	addrs := slices.Collect(maps.Keys(members))
	admin := dialMongoDB(t, "mongodb://"+addrs[0]+"/?directConnection=true").Database("admin")
	initiate := bson.M{"replSetInitiate": bson.M{"_id": "test", "members": config}}
	require.NoError(t, admin.RunCommand(testlock.Bulk(t), initiate).Err())

	uri := "mongodb://" + strings.Join(addrs, ",") + "/?replicaSet=test"
	db := dialMongoDB(t, uri+"&serverSelectionTimeoutMS=120000").Database("shop")
	require.NoError(t, mongolock.Migrate(testlock.Bulk(t), db.Collection("locks")))
	setUp{
		connect: func() (fencelock.Locker, increment) { return onMongoDB(t, uri) },
		host: func() []server {
			var hello struct{ Primary string }
			require.NoError(t, db.RunCommand(testlock.Long(t), bson.M{"hello": 1}).Decode(&hello))
			return []server{members[hello.Primary]}
		},
		ttl:         mongoTTL,
		keepsCounts: true,
	}.run(t)
}

func dialMongoDB(t *testing.T, uri string) *mongo.Client {
	client, err := mongo.Connect(options.Client().ApplyURI(uri))
	require.NoError(t, err)
	t.Cleanup(func() { _ = client.Disconnect(testlock.Long(t)) })
	return client
}

func onMongoDB(t *testing.T, uri string) (fencelock.Locker, increment) {
	locker, work, locks, err := openMongoDB(uri)
	require.NoError(t, err)
	t.Cleanup(func() { _ = work.Disconnect(testlock.Long(t)) })
	t.Cleanup(func() { _ = locks.Disconnect(testlock.Long(t)) })
	db := work.Database("shop")
	testlock.Open(t, locker, err)
	return locker, func(ctx context.Context, token fencelock.Token) (int, error) {
		var v struct{ N int }
		doc, err := mongolock.LoadOrInsert(ctx, db.Collection("counters"), counter, token, v, &v)
		if err != nil {
			return 0, err
		}
		return v.N + 1, doc.Update(ctx, bson.M{"$set": bson.M{"n": v.N + 1}})
	}
}
