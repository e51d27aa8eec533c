package elect_test

import (
	"context"
	"fmt"
	"log"
	"time"

	"github.com/fencelock/fencelock"
	"github.com/fencelock/fencelock/elect"
	"github.com/fencelock/fencelock/mem"
)

func ExampleElection() {
	locker, _ := mem.New(mem.NewServer()) // in production, New of another backend
	ctx, stop := context.WithCancel(context.Background())

	election := elect.New(locker, "scheduler")
	err := election.Run(ctx, func(ctx context.Context, token fencelock.Token) error {
		fmt.Println("leads:", election.IsLeader())
		stop() // usually at the end of the program
		<-ctx.Done()
		return context.Cause(ctx)
	})
	fmt.Println(err, election.IsLeader())
	// Output:
	// leads: true
	// context canceled false
}

// Run returns an error if the lock server is down at the start. Do not ignore it, because this
// process will not lead after that.
func ExampleElection_Run() {
	locker, _ := mem.New(mem.NewServer()) // in production, New of another backend
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	dispatch := func(ctx context.Context, _ fencelock.Token) error {
		fmt.Println("scheduling")
		stop() // usually at the end of the program
		<-ctx.Done()
		return context.Cause(ctx)
	}

	election := elect.New(locker, "scheduler")
	err := election.Run(ctx, func(ctx context.Context, token fencelock.Token) error {
		return dispatch(ctx, token) // works until ctx ends, and sends the token with each write
	})
	if err != nil && ctx.Err() == nil {
		log.Fatal(err) // this process has left the election
	}
	// Output: scheduling
}

func ExampleElection_Repeat() {
	locker, _ := mem.New(mem.NewServer()) // in production, New of another backend
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	fence := mem.NewFence() // in production, the fence of the database that has your data

	dispatch := func(ctx context.Context, token fencelock.Token) error {
		fmt.Println("dispatching")
		defer stop() // usually at the end of the program
		return fence.Admit(ctx, "dispatcher", token)
	}
	timing := elect.Timing{Interval: time.Second, Timeout: time.Minute}
	err := elect.New(locker, "dispatcher").Repeat(ctx, timing, dispatch) // nil when ctx ends
	fmt.Println(err)
	// Output:
	// dispatching
	// <nil>
}
