// One connection of go-redis under load. The comment of failover.py describes the arguments and the output.
package main

import (
	"context"
	"fmt"
	"os"
	"time"

	"github.com/redis/go-redis/v9"
)

const pause = 5 * time.Millisecond

type command interface {
	Result() (string, error)
}

// Prints the result of a command. Returns false if it has failed.
func report(kind string, number int, done command) bool {
	text, err := done.Result()
	if err != nil {
		kind, text = "failed", err.Error()
	}
	fmt.Printf("%.6f %s %d %s\n", float64(time.Now().UnixMicro())/1e6, kind, number, text)
	return err == nil
}

func main() {
	kind, prefix, addresses := os.Args[1], os.Args[2], os.Args[3:]
	var client redis.UniversalClient
	if kind == "cluster" {
		client = redis.NewClusterClient(&redis.ClusterOptions{Addrs: addresses})
	} else {
		client = redis.NewFailoverClient(&redis.FailoverOptions{MasterName: "mymaster", SentinelAddrs: addresses})
	}
	for number := 0; ; number++ {
		key := fmt.Sprintf("%s:%d", prefix, number)
		if report("set", number, client.Set(context.Background(), key, number, 0)) {
			report("get", number, client.Get(context.Background(), key))
		}
		time.Sleep(pause)
	}
}
