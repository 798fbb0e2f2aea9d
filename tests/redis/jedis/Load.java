import java.util.Arrays;
import java.util.HashSet;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.function.Function;
import java.util.function.Supplier;
import java.util.stream.Collectors;
import redis.clients.jedis.HostAndPort;
import redis.clients.jedis.Jedis;
import redis.clients.jedis.JedisCluster;
import redis.clients.jedis.JedisSentinelPool;
import redis.clients.jedis.commands.StringCommands;
import redis.clients.jedis.exceptions.JedisException;

/** One connection of Jedis under load. The comment of failover.py describes the arguments and the output. */
public final class Load {
    private static final long PAUSE_MILLIS = 5;
    /** Before it asks for the slots again, JedisCluster sleeps for up to 5/9 of this time. The default is 2000. */
    private static final int TIMEOUT_MILLIS = 1000;
    private static final int SCAN_INTERVAL = 100;

    private interface Client {
        String send(Function<StringCommands, String> command);
    }

    private static Client connect(String kind, List<String> addresses) {
        if (!kind.equals("sentinel")) {
            var nodes = addresses.stream().map(HostAndPort::from).collect(Collectors.toSet());
            var cluster = new JedisCluster(nodes, TIMEOUT_MILLIS);
            return command -> command.apply(cluster);
        }
        var pool = new JedisSentinelPool("mymaster", new LinkedHashSet<>(addresses));
        return command -> {
            try (Jedis jedis = pool.getResource()) {
                return command.apply(jedis);
            }
        };
    }

    /** Counts the distinct keys that match fixed:*. */
    private static String scan(StringCommands cluster) {
        return Integer.toString(((JedisCluster) cluster).scanIteration(500, "fixed:*").collect(new HashSet<>()).size());
    }

    /** Sends a request and prints its result. Returns false if it fails. */
    private static boolean request(String kind, int number, Supplier<String> send) {
        String text;
        try {
            text = send.get();
        } catch (JedisException error) {
            kind = "failed";
            text = error.toString();
        }
        System.out.println(System.currentTimeMillis() / 1000.0 + " " + kind + " " + number + " " + text);
        return !kind.equals("failed");
    }

    public static void main(String[] arguments) throws InterruptedException {
        Client client = connect(arguments[0], Arrays.asList(arguments).subList(2, arguments.length));
        for (int number = 0; ; number++) {
            String key = arguments[1] + ":" + number;
            String value = Integer.toString(number);
            if (request("set", number, () -> client.send(it -> it.set(key, value)))) {
                request("get", number, () -> client.send(it -> it.get(key)));
            }
            if (arguments[0].equals("scanning") && number % SCAN_INTERVAL == 0) {
                request("scan", number, () -> client.send(Load::scan));
            }
            Thread.sleep(PAUSE_MILLIS);
        }
    }
}
