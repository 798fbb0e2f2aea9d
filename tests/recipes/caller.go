// Makes the calls of tests/recipes/survival.py with the function `connect` of docs/clients.md.
//
// Reads lines of the form "OPERATION KEY". Answers each with "ok RESULT" or "failed ERROR".
package main

import (
	"bufio"
	"context"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"
	"time"

	"example.com/app/gen/github.com/your-org/shard-cache/proto/cachepb"
)

const deadline = 30 * time.Second

// proxy returns the address that replaces those of the nodes in the recipe for a client behind a proxy.
func proxy() string {
	return os.Args[1]
}

func call(cache cachepb.CacheServiceClient, operation, key string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), deadline)
	defer cancel()
	switch operation {
	case "set":
		_, err := cache.Set(ctx, &cachepb.SetRequest{Key: key, Data: &cachepb.SetRequest_Value{Value: key}})
		return "", err
	case "get":
		read, err := cache.Get(ctx, &cachepb.GetRequest{Key: key})
		return read.GetValue(), err
	case "wait":
		read, err := cache.Get(ctx, &cachepb.GetRequest{Key: key, Fill: &cachepb.Fill{}})
		return read.GetValue(), err
	case "update":
		done, err := cache.Update(ctx, &cachepb.UpdateRequest{Key: key, Change: &cachepb.UpdateRequest_Add{Add: 1}})
		return strconv.FormatInt(done.GetNumber(), 10), err
	case "node":
		health, err := cache.Health(ctx, &cachepb.HealthRequest{})
		return health.GetNode(), err
	}
	return "", fmt.Errorf("unknown operation %q", operation)
}

func main() {
	connection, err := connect()
	if err != nil {
		log.Fatal(err)
	}
	defer connection.Close()
	cache := cachepb.NewCacheServiceClient(connection)
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		operation, key, _ := strings.Cut(lines.Text(), " ")
		if result, err := call(cache, operation, key); err != nil {
			fmt.Printf("failed %q\n", err)
		} else {
			fmt.Println("ok", result)
		}
	}
}
