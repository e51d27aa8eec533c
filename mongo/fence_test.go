package mongo

import (
	"errors"
	"fmt"
	"reflect"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/internal/test/testserver"
)

type invoice struct {
	Total int64 `bson:"total"`
}

func setTotal(n int64) bson.M { return set(bson.M{"total": n}) }

func admit(t *testing.T, c *mongo.Collection, id any, token fencelock.Token) *Document {
	t.Helper()
	doc, err := LoadOrInsert(t.Context(), c, id, token, invoice{}, new(invoice))
	require.NoError(t, err)
	return doc
}

func stored(t *testing.T, c *mongo.Collection, id any) (fields bson.M) {
	t.Helper()
	require.NoError(t, withOwnSettings(c).FindOne(t.Context(), byID(id), options.FindOne().SetProjection(bson.M{"_id": 0})).Decode(&fields))
	return fields
}

func TestALaterAdmissionRefusesTheEarlierHolder(t *testing.T) {
	ctx, c := t.Context(), newCollection(t, shared(t))
	for _, id := range []any{"text", 7, bson.NewObjectID(), bson.D{{Key: "shop", Value: 1}, {Key: "number", Value: 2}}} {
		earlier := admit(t, c, id, 33)
		require.NoError(t, earlier.Update(ctx, setTotal(1)))
		require.NoError(t, earlier.Update(ctx, setTotal(1)), "an update need not change anything")
		var read, unread invoice
		_, err := Load(ctx, c, id, 34, &read)
		require.NoError(t, err)
		require.Equal(t, invoice{1}, read)

		stale := &fencelock.StaleError{Name: fmt.Sprint(id), Have: 33, Want: 34}
		require.Equal(t, stale, earlier.Update(ctx, setTotal(2)))
		_, err = Load(ctx, c, id, 33, &unread)
		require.Equal(t, stale, err)
		require.Zero(t, unread)
		require.Equal(t, bson.M{"total": int64(1), tokenField: int64(34)}, stored(t, c, id))
	}
}

func TestTheFenceWritesToAMajorityAndReadsFromThePrimary(t *testing.T) {
	var client spy
	c := newCollection(t, client.on(unsuitable(testserver.SharedMongoDB(t).Addr())))
	earlier := admit(t, c, "n", 33)
	admit(t, c, "n", 34)
	require.ErrorIs(t, earlier.Update(t.Context(), setTotal(1)), fencelock.ErrStale)
	require.Equal(t, []string{"durable findAndModify", "durable findAndModify", "durable update", "find"}, client.commands())
}

func TestLoadOfAMissingDocumentFencesNothing(t *testing.T) {
	c := newCollection(t, shared(t))
	for _, id := range []any{"n", bson.M{"$ne": ""}} { // an id is never a query
		_, err := Load(t.Context(), c, id, 34, new(invoice))
		require.ErrorIs(t, err, mongo.ErrNoDocuments)
		admit(t, c, "n", 33)
	}
}

func TestLoadOrInsertSatisfiesAValidatorAndAUniqueIndex(t *testing.T) {
	c := createCollection(t, options.CreateCollection().SetValidator(bson.M{"$jsonSchema": bson.M{"required": bson.A{"number"}}}))
	createIndex(t, c, "number", options.Index().SetUnique(true))
	for _, id := range []string{"a", "b", "a"} {
		var got bson.M
		_, err := LoadOrInsert(t.Context(), c, id, 33, bson.M{"_id": id, "number": id}, &got)
		require.NoError(t, err)
		require.Equal(t, id, got["number"])
	}
}

// The server retries an upsert that loses the race for an _id, so nobody sees a duplicate key.
func TestTheLatestOfConcurrentCreatorsWins(t *testing.T) {
	const latest fencelock.Token = 8
	c := newCollection(t, shared(t))
	for id := range 30 {
		var holders sync.WaitGroup
		for token := fencelock.Token(1); token <= latest; token++ {
			holders.Go(func() {
				_, err := LoadOrInsert(t.Context(), c, id, token, invoice{}, new(invoice))
				if err != nil && (token == latest || !errors.Is(err, fencelock.ErrStale)) {
					t.Error(err)
				}
			})
		}
		holders.Wait()
		require.EqualValues(t, latest, stored(t, c, id)[tokenField])
	}
}

func TestUpdateCannotChangeTheToken(t *testing.T) {
	updateCannotChangeTheToken(t, newCollection(t, shared(t)))
}

func updateCannotChangeTheToken(t *testing.T, c *mongo.Collection) {
	const advice = "only the fence may write fence_token"
	type withToken struct {
		Total int64 `bson:"total"`
		Token int64 `bson:"fence_token"`
	}
	doc := admit(t, c, "n", 33)
	for _, update := range []bson.M{
		{"$set": withToken{Total: 1}},
		{"$set": bson.M{tokenField + ".part": 1}},
		{"$unset": bson.M{tokenField: ""}},
		{"$inc": bson.M{tokenField: -1}},
		{"$min": bson.M{tokenField: 1}},
		{"$mul": bson.M{tokenField: 0}},
		{"$currentDate": bson.M{tokenField: true}},
		{"$rename": bson.M{tokenField: "old"}},
		{"$rename": bson.M{"total": tokenField}},
	} {
		require.ErrorContains(t, doc.Update(t.Context(), update), advice, "%v", update)
	}
	_, err := LoadOrInsert(t.Context(), c, "n", 34, withToken{}, new(invoice))
	require.ErrorContains(t, err, advice)

	err = doc.Update(t.Context(), bson.M{"$set": invoice{}, "$inc": invoice{}})
	require.ErrorContains(t, err, "conflict")
	require.NotContains(t, err.Error(), advice)
	require.Equal(t, bson.M{"total": int64(0), tokenField: int64(33)}, stored(t, c, "n"))
	require.NoError(t, doc.Update(t.Context(), setTotal(1)))
}

func TestUpdateLeavesItsArgumentAlone(t *testing.T) {
	doc := admit(t, newCollection(t, shared(t)), "n", 33)
	m, d := setTotal(1), bson.D{{Key: "$set", Value: invoice{2}}, {}}
	require.NoError(t, doc.Update(t.Context(), m))
	require.NoError(t, doc.Update(t.Context(), d[:1]))
	require.Equal(t, setTotal(1), m)
	require.Zero(t, d[1])
}

func TestOnlyAGreaterTokenIsStale(t *testing.T) {
	ctx, c := t.Context(), newCollection(t, shared(t))
	for want, replacement := range map[string]bson.M{
		"has fallen from 33 to 32":         {tokenField: int64(32)},
		"has no fence_token":               {"total": int64(5)},
		`is "34", which is not an integer`: {tokenField: "34"},
	} {
		id := bson.NewObjectID()
		doc := admit(t, c, id, 33)
		_, err := c.ReplaceOne(ctx, byID(id), replacement)
		require.NoError(t, err)
		err = doc.Update(ctx, setTotal(1))
		require.ErrorContains(t, err, want)
		require.NotErrorIs(t, err, fencelock.ErrStale)
		require.Equal(t, replacement, stored(t, c, id))

		_, err = c.DeleteOne(ctx, byID(id))
		require.NoError(t, err)
		err = doc.Update(ctx, setTotal(1))
		require.ErrorIs(t, err, mongo.ErrNoDocuments)
		require.ErrorContains(t, err, "has been deleted")
	}
	_, err := c.InsertOne(ctx, bson.M{"_id": "n", tokenField: "1"})
	require.NoError(t, err)
	require.ErrorContains(t, documents{c}.Admit(ctx, "n", 33), "not an integer")
}

// The token can come back between the two requests, for example with a restore.
func TestARefusedUpdateFailsEvenIfTheTokenIsRightAgain(t *testing.T) {
	doc := admit(t, newCollection(t, shared(t)), "n", 33)
	require.ErrorContains(t, doc.explainNoMatch(t.Context()), "did not have token 33")
}

func TestAWriteConflictWithoutASuccessorStillFailsTheLastCheck(t *testing.T) {
	doc := admit(t, newCollection(t, shared(t).SetAppName(t.Name())), "n", 33)
	failCommands(t, 1, "update", bson.M{"errorCode": writeConflict})
	err := doc.restoreToken(t.Context())
	require.True(t, hasCode(err, writeConflict), "%v", err)
}

func TestTheFenceKeepsTheCollectionsCodecs(t *testing.T) {
	// No other code may use this type: a registry caches the field names that it finds first.
	type order struct {
		Total int64         `json:"grand_total"`
		Term  time.Duration `json:"payable_in"`
	}
	registry, duration := bson.NewRegistry(), reflect.TypeFor[time.Duration]()
	registry.RegisterTypeEncoder(duration, bson.ValueEncoderFunc(func(_ bson.EncodeContext, w bson.ValueWriter, v reflect.Value) error {
		return w.WriteString(time.Duration(v.Int()).String())
	}))
	registry.RegisterTypeDecoder(duration, bson.ValueDecoderFunc(func(_ bson.DecodeContext, r bson.ValueReader, v reflect.Value) error {
		text, readErr := r.ReadString()
		d, err := time.ParseDuration(text)
		v.SetInt(int64(d))
		return errors.Join(readErr, err)
	}))
	plain := newCollection(t, shared(t))
	c := plain.Database().Collection(plain.Name(),
		options.Collection().SetRegistry(registry).SetBSONOptions(&options.BSONOptions{UseJSONStructTags: true}))

	type (
		initial order
		changed order
	)
	var got order
	doc, err := LoadOrInsert(t.Context(), c, time.Second, 33, initial{100, time.Hour}, &got)
	require.NoError(t, err)
	require.Equal(t, order{100, time.Hour}, got)
	require.NoError(t, doc.Update(t.Context(), bson.M{"$set": changed{101, time.Minute}}))
	require.Equal(t, bson.M{"grand_total": int64(101), "payable_in": "1m0s", tokenField: int64(33)}, stored(t, plain, "1s"))
}

func TestTheFenceRefusesATransactionButNotASession(t *testing.T) {
	c := newCollection(t, shared(t))
	doc := admit(t, c, "n", 33)
	ctx, session := inSession(t, c)
	require.NoError(t, session.StartTransaction())
	_, err := Load(ctx, c, "n", 33, new(invoice))
	require.ErrorIs(t, err, errTransaction)
	require.ErrorIs(t, documents{c}.Admit(ctx, "n", 33), errTransaction)
	require.ErrorIs(t, doc.Update(ctx, setTotal(1)), errTransaction)

	require.NoError(t, session.AbortTransaction(ctx))
	require.NoError(t, doc.Update(ctx, setTotal(1)))
	require.NotNil(t, session.OperationTime(), "causal consistency includes the update")
}

func TestTheFenceRefusesBadArgumentsBeforeItSends(t *testing.T) {
	var client spy
	ctx, c, v := t.Context(), newCollection(t, client.on(shared(t))), new(invoice)
	doc := admit(t, c, "n", 33)
	errOf := func(_ *Document, err error) error { return err }
	for _, bad := range []struct {
		err  error
		want string
	}{
		{errOf(Load(ctx, nil, "n", 34, v)), "the collection is nil"},
		{errOf(Load(ctx, c, nil, 34, v)), "the id is nil"},
		{errOf(Load(ctx, c, "n", 0, v)), "tokens are positive"},
		{errOf(Load(ctx, c, "n", 34, nil)), "must be a pointer"},
		{errOf(Load(ctx, c, "n", 34, *v)), "must be a pointer"},
		{errOf(Load(ctx, c, "n", 34, (*invoice)(nil))), "must be a pointer"},
		{errOf(LoadOrInsert(ctx, c, "n", 34, nil, v)), "the initial value is nil"},
		{errOf(LoadOrInsert(ctx, c, "n", 34, bson.M(nil), v)), "the initial value is nil"},
		{(*Document)(nil).Update(ctx, setTotal(1)), "no token was admitted"},
		{new(Document).Update(ctx, setTotal(1)), "no token was admitted"},
		{doc.Update(ctx, nil), "must be a bson.M or bson.D"},
		{doc.Update(ctx, v), "must be a bson.M or bson.D"},
		{doc.Update(ctx, bson.A{setTotal(1)}), "pipeline"},
		{doc.Update(ctx, mongo.Pipeline{{{Key: "$unset", Value: tokenField}}}), "pipeline"},
		{doc.Update(ctx, bson.M{}), "is empty"},
		{doc.Update(ctx, bson.M{"total": 1}), "not an operator"},
		{doc.Update(ctx, bson.M{"$setOnInsert": v}), "never inserts"},
	} {
		require.ErrorContains(t, bad.err, bad.want)
	}
	require.Len(t, client.commands(), 1)
}

func TestNoErrorOfTheFenceRepeatsAHugeIDOrKey(t *testing.T) {
	ctx, c, huge := t.Context(), newCollection(t, shared(t)), strings.Repeat("x", 100_000)
	_, missing := Load(ctx, c, huge, 33, new(invoice))
	doc := admit(t, c, huge, 33)
	noOperator := doc.Update(ctx, bson.M{huge: 1})
	admit(t, c, huge, 34)
	for _, err := range []error{missing, noOperator, doc.Update(ctx, setTotal(1))} {
		require.Error(t, err)
		require.Less(t, len(err.Error()), 10_000) // a StaleError keeps as much as a lock's name can have
	}
}

// sorted is a map that gives its keys a fixed order.
type sorted bson.M

func (s sorted) MarshalBSON() ([]byte, error) {
	return bson.Marshal(bson.D{{Key: "number", Value: s["number"]}, {Key: "shop", Value: s["shop"]}})
}

// The server compares the fields of an _id in order, and a map has a new order each time.
func TestAnIDWithoutAFixedOrderIsRefused(t *testing.T) {
	type wrapped struct{ Key bson.M }
	key := bson.M{"shop": 1, "number": 2}
	c := newCollection(t, shared(t))
	for _, id := range []any{
		key, &key, map[string]int{"shop": 1, "number": 2},
		bson.M{"key": key}, bson.D{{Key: "key", Value: key}}, wrapped{key},
	} {
		_, err := LoadOrInsert(t.Context(), c, id, 33, invoice{}, new(invoice))
		require.ErrorContains(t, err, "use a bson.D or a struct", "%#v", id)
		_, err = Load(t.Context(), c, id, 33, new(invoice))
		require.ErrorContains(t, err, "use a bson.D or a struct", "%#v", id)
	}
	for _, id := range []any{bson.M{"shop": 1}, wrapped{}, time.Now(), []byte("n"), bson.M{"shop": nil}, sorted(key)} {
		admit(t, c, id, 33)
	}
}

func TestLoadOrInsertRefusesAFilterThatSelectsADocument(t *testing.T) {
	ctx, c := t.Context(), newCollection(t, shared(t))
	admit(t, c, "a", 33)
	for _, id := range []any{bson.M{"_id": "a"}, &bson.M{"_id": "a"}, map[string]string{"_id": "a"}, bson.D{{Key: "_id", Value: "a"}}} {
		_, err := LoadOrInsert(ctx, c, id, 34, invoice{}, new(invoice))
		require.ErrorContains(t, err, "pass only the value of _id", "%#v", id)
	}
	n, err := c.CountDocuments(ctx, bson.M{})
	require.NoError(t, err)
	require.EqualValues(t, 1, n)
}

func TestAnIDMayHaveAFieldNamedID(t *testing.T) {
	ctx, c, id := t.Context(), newCollection(t, shared(t)), bson.M{"_id": "a"}
	require.NoError(t, admit(t, c, id, 33).Update(ctx, setTotal(1)))
	admit(t, c, "a", 33)

	var loaded, found invoice
	_, err := Load(ctx, c, id, 34, &loaded)
	require.NoError(t, err)
	require.Equal(t, invoice{1}, loaded)
	advised := bson.M{"_id._id": bson.M{"$exists": true}} // by CHANGELOG.md
	require.NoError(t, c.FindOne(ctx, advised).Decode(&found))
	require.Equal(t, invoice{1}, found)

	admit(t, c, bson.D{{Key: "_id", Value: "a"}, {Key: "version", Value: 2}}, 33)
	admit(t, c, bson.M{"parent": "a"}, 33)
}

func TestLoadOrInsertFailsIfItCannotRuleOutAFilter(t *testing.T) {
	c := newCollection(t, shared(t).SetAppName(t.Name()))
	failCommands(t, 1, "find", bson.M{"errorCode": unauthorized, "namespace": database + "." + c.Name()})
	_, err := LoadOrInsert(t.Context(), c, bson.M{"_id": "a"}, 33, invoice{}, new(invoice))
	require.True(t, hasCode(err, unauthorized), "%v", err)
}
