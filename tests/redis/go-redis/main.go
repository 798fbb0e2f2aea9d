// One connection of go-redis under load. The comment of failover.py describes the arguments and the output.
package main

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"
)

const pause = 5 * time.Millisecond
const scanInterval = 100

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

// Counts the distinct keys that match fixed:*.
func scan(client *redis.ClusterClient) command {
	var mutex sync.Mutex
	found := map[string]bool{}
	err := client.ForEachMaster(context.Background(), func(ctx context.Context, primary *redis.Client) error {
		keys := primary.Scan(ctx, 0, "fixed:*", 500).Iterator()
		for keys.Next(ctx) {
			mutex.Lock()
			found[keys.Val()] = true
			mutex.Unlock()
		}
		return keys.Err()
	})
	return redis.NewStringResult(strconv.Itoa(len(found)), err)
}

func main() {
	kind, prefix, addresses := os.Args[1], os.Args[2], os.Args[3:]
	var client redis.UniversalClient
	if kind != "sentinel" {
		client = redis.NewClusterClient(&redis.ClusterOptions{Addrs: addresses})
	} else {
		client = redis.NewFailoverClient(&redis.FailoverOptions{MasterName: "mymaster", SentinelAddrs: addresses})
	}
	for number := 0; ; number++ {
		key := fmt.Sprintf("%s:%d", prefix, number)
		if report("set", number, client.Set(context.Background(), key, number, 0)) {
			report("get", number, client.Get(context.Background(), key))
		}
		if kind == "scanning" && number%scanInterval == 0 {
			report("scan", number, scan(client.(*redis.ClusterClient)))
		}
		time.Sleep(pause)
	}
}
