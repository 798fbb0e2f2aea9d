<?php
// Prints the CPU time of a cluster client per web request, in microseconds. Arguments: phpredis|Predis REQUESTS HOST:PORT...

const KEYS_PER_REQUEST = 3;
const WARM_UP_REQUESTS = 5;
[, $library, $requests] = $argv;
$addresses = array_slice($argv, 3);

function cpu_micros(): int {
    $usage = getrusage();
    return ($usage['ru_utime.tv_sec'] + $usage['ru_stime.tv_sec']) * 1000000 + $usage['ru_utime.tv_usec'] + $usage['ru_stime.tv_usec'];
}

/** A new client with default options, which knows no slots yet. */
function connect(string $library, array $addresses): object {
    if ($library === 'phpredis') {
        return new RedisCluster(null, $addresses);
    }
    $client = new Predis\Client(array_map(fn ($address) => "tcp://$address", $addresses), ['cluster' => 'redis']);
    // Predis otherwise guesses, and asks only after MOVED. Its cost would depend on the order of the addresses.
    $client->getConnection()->askSlotsMap();
    return $client;
}

ini_set('display_errors', 'stderr');
require 'Predis/Autoloader.php';
Predis\Autoloader::register();
for ($request = -WARM_UP_REQUESTS; $request < $requests; $request++) {
    if ($request === 0) {
        $began = cpu_micros();
    }
    $client = connect($library, $addresses);
    for ($key = 0; $key < KEYS_PER_REQUEST; $key++) {
        $client->get("page:$request:$key");
    }
    if ($client instanceof RedisCluster && $client->getLastError() !== null) {
        throw new RuntimeException($client->getLastError());
    }
    $client = null;
}
echo (cpu_micros() - $began) / $requests;
