<?php
// A producer or a worker of Symfony Messenger. The comment of jobs.py describes the arguments.

use Symfony\Component\Messenger\{Envelope, MessageBus, Worker};
use Symfony\Component\Messenger\Bridge\Redis\Transport\{Connection, RedisTransport};
use Symfony\Component\Messenger\Exception\TransportException;
use Symfony\Component\Messenger\Handler\HandlersLocator;
use Symfony\Component\Messenger\Middleware\HandleMessageMiddleware;

require "Symfony/Component/Messenger/autoload.php";
require "Symfony/Component/Messenger/Bridge/Redis/autoload.php";

final class Job
{
    public function __construct(public int $number)
    {
    }
}

// Repeats the action once if a command has an unknown outcome. Other errors end the process.
function repeatIfUnknown(callable $action): void
{
    try {
        $action();
    } catch (TransportException $error) {
        if (!str_contains($error->getMessage(), "may be applied")) {
            throw $error;
        }
        fwrite(STDERR, "        repeating after: {$error->getMessage()}\n");
        $action();
    }
}

[, $role, $url, $path, $count] = $argv;
$options = ["consumer" => "worker-" . getmypid(), "delete_after_ack" => true];
$connect = fn () => new RedisTransport(Connection::fromDsn("$url/jobs", $options));
if ($role === "worker") {
    $record = fn (Job $job) => file_put_contents($path, "$job->number\n", FILE_APPEND);
    $bus = new MessageBus([new HandleMessageMiddleware(new HandlersLocator([Job::class => [$record]]))]);
    // A new worker first reads the pending jobs of its consumer name.
    repeatIfUnknown(fn () => (new Worker(["redis" => $connect()], $bus))->run(["sleep" => 50000]));
} else {
    $transport = $connect();
    for ($number = 0; $number < $count; $number++) {
        repeatIfUnknown(fn () => $transport->send(new Envelope(new Job($number))));
    }
}
