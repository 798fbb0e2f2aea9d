<?php
// A producer or a worker of Symfony Messenger. The comment of jobs.py describes the arguments.

use Symfony\Component\Messenger\{Envelope, MessageBus, Worker};
use Symfony\Component\Messenger\Bridge\Redis\Transport\{Connection, RedisTransport};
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

[, $role, $url, $path, $count] = $argv;
$options = ["consumer" => "worker-" . getmypid(), "delete_after_ack" => true];
$transport = new RedisTransport(Connection::fromDsn("$url/jobs", $options));
if ($role === "worker") {
    $record = fn (Job $job) => file_put_contents($path, "$job->number\n", FILE_APPEND);
    $bus = new MessageBus([new HandleMessageMiddleware(new HandlersLocator([Job::class => [$record]]))]);
    (new Worker(["redis" => $transport], $bus))->run(["sleep" => 50000]);
} else {
    for ($number = 0; $number < $count; $number++) {
        $transport->send(new Envelope(new Job($number)));
    }
}
