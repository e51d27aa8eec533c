package redisnode

import (
	"errors"
	"io"
	"net"
	"slices"
	"strings"

	"github.com/redis/go-redis/v9"
)

// Hooks of the client may wrap errors, so this file looks only at the server's own text.

// The beginnings of the server's errors, without "ERR ".
var (
	// moving: a cluster is moving the slot to another node.
	moving = []string{"TRYAGAIN", "ASK ", "MOVED ", "Script attempted to access a non local key"}

	// unavailable: the server cannot run any script for a while.
	unavailable = []string{"LOADING", "CLUSTERDOWN", "MASTERDOWN", "NOREPLICAS", "BUSY", "max number of clients"}

	// login: the server refuses the connection. These are final, too.
	login = []string{"NOAUTH", tooLongWithoutPassword, "WRONGPASS", "AUTH ", "invalid password", "DENIED", "DB index is out of range"}

	// final: nothing changes until somebody corrects the configuration or the data.
	final = []string{
		"NOPERM", "The user executing the script", "ACL failure in script", // the last two: Redis 7.0, and later
		"unknown command", "unsupported command", "CROSSSLOT",
		"WRONGTYPE", "user_script:", "Error compiling script",
	}
)

// tooLongWithoutPassword is what the server says instead of NOAUTH if a command has more than ten
// words, as most of ours do. Then it closes the connection.
const tooLongWithoutPassword = "Protocol error: unauthenticated"

// lacksPassword reports whether the server wants a password that the client has not sent.
func lacksPassword(err error) bool { return begins(err, "NOAUTH", tooLongWithoutPassword) }

// errNeedsCluster is added to a redirection that the client cannot follow.
var errNeedsCluster = errors.New("the server is part of a cluster; " + useCluster)

const useCluster = "pass ClusterOptions to redis.NewClient, or give the command a redis+cluster:// URL"

// ServerText returns the text of the server's error in err, without "ERR " and without what hooks
// have added. It returns "" if there is none.
func ServerText(err error) string {
	if err == nil || errors.Is(err, redis.Nil) {
		return ""
	}
	var reply redis.Error
	if !errors.As(err, &reply) {
		return ""
	}
	return strings.TrimPrefix(reply.Error(), "ERR ")
}

func begins(err error, prefixes ...string) bool {
	text := ServerText(err)
	return slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(text, prefix) })
}

// IsAnswer reports whether err is the server's own refusal, such as NOPERM, READONLY or the error
// of a script, and not a sign that the server is unavailable for a moment.
func IsAnswer(err error) bool {
	return ServerText(err) != "" && !begins(err, unavailable...) && !IsMoving(err)
}

// IsMoving reports whether err says that a cluster is moving the keys to another node.
func IsMoving(err error) bool { return begins(err, moving...) && !errors.Is(err, errNeedsCluster) }

// IsFinal reports whether it is of no use to repeat a call that has failed with err. An error that
// we do not know is not final, because proxies have their own ways to say that a server is away.
func IsFinal(err error) bool {
	return begins(err, final...) || begins(err, login...) || errors.Is(err, redis.ErrClosed) || errors.Is(err, errNeedsCluster)
}

// isReply reports whether a command that ended with err got a reply.
func isReply(err error) bool { return err == nil || ServerText(err) != "" }

// isHangUp reports whether err says that an open connection was closed or reset. That includes
// those that go-redis itself closes after a Sentinel failover, but leaves in its pool.
func isHangUp(err error) bool {
	if failed, ok := errors.AsType[*net.OpError](err); ok {
		return failed.Op != "dial" && !failed.Timeout()
	}
	return errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF)
}

// isServed reports whether a command that ended with err has found the server that has its keys.
func isServed(err error) bool {
	return err == nil || isReply(err) && !IsMoving(err) && !begins(err, unavailable...) && !begins(err, "READONLY") && !lacksPassword(err)
}
