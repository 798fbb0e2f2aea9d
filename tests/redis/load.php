<?php
// One connection of phpredis under load. The comment of failover.py describes the arguments and the output.

const PAUSE_MICROSECONDS = 5000;
[, $kind, $prefix] = $argv;
$addresses = array_slice($argv, 3);
$client = null;

/** Connects to the master that the first reachable Sentinel names. RedisSentinel itself knows only one address. */
function master(array $sentinels): Redis {
    foreach ($sentinels as $address) {
        [$host, $port] = explode(':', $address);
        try {
            [$host, $port] = (new RedisSentinel($host, (int) $port))->getMasterAddrByName('mymaster');
            $redis = new Redis();
            $redis->connect($host, (int) $port);
            return $redis;
        } catch (RedisException) {
            continue;
        }
    }
    throw new RedisException('no Sentinel names a reachable master');
}

/** Sends a request and prints its result. After an exception, the next request uses a new client. */
function request(string $name, int $number, ...$arguments): bool {
    global $client, $kind, $addresses;
    try {
        $client ??= $kind === 'cluster' ? new RedisCluster(null, $addresses) : master($addresses);
        $text = $client->$name(...$arguments);
        // phpredis returns false for an error reply.
        if ($text === false && ($name === 'set' || $client->getLastError() !== null)) {
            [$name, $text] = ['failed', $client->getLastError()];
            $client->clearLastError();
        }
    } catch (RedisException | RedisClusterException $error) {
        [$name, $text, $client] = ['failed', $error->getMessage(), null];
    }
    printf("%.6f %s %d %s\n", microtime(true), $name, $number, $text);
    return $name !== 'failed';
}

ini_set('display_errors', 'stderr');
for ($number = 0; ; $number++) {
    if (request('set', $number, "$prefix:$number", $number)) {
        request('get', $number, "$prefix:$number");
    }
    usleep(PAUSE_MICROSECONDS);
}
