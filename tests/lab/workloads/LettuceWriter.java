import io.lettuce.core.RedisClient;
import io.lettuce.core.RedisException;
import io.lettuce.core.RedisURI;
import io.lettuce.core.api.sync.RedisStringCommands;
import io.lettuce.core.cluster.ClusterClientOptions;
import io.lettuce.core.cluster.ClusterTopologyRefreshOptions;
import io.lettuce.core.cluster.RedisClusterClient;
import java.time.Duration;

/**
 * Writes numbered keys as fast as Lettuce does, and prints the number of each that was acknowledged.
 * Arguments: NAME PASSWORD SENTINEL_HOST..., or --cluster PASSWORD HOST PORT.
 */
public final class LettuceWriter {
    public static void main(String[] arguments) throws Exception {
        RedisURI.Builder uri = RedisURI.builder().withPassword(arguments[1].toCharArray()).withTimeout(Duration.ofSeconds(2));
        RedisStringCommands<String, String> redis;
        if (arguments[0].equals("--cluster")) {
            RedisClusterClient client = RedisClusterClient.create(uri.withHost(arguments[2]).withPort(Integer.parseInt(arguments[3])).build());
            // Without a topology refresh, Lettuce never connects to a node that joined after its start.
            client.setOptions(ClusterClientOptions.builder()
                    .topologyRefreshOptions(ClusterTopologyRefreshOptions.builder().enablePeriodicRefresh(Duration.ofSeconds(2)).build())
                    .build());
            redis = client.connect().sync();
        } else {
            uri.withSentinelMasterId(arguments[0]);
            for (int i = 2; i < arguments.length; i++) {
                uri.withSentinel(arguments[i], 26379);
            }
            redis = RedisClient.create(uri.build()).connect().sync();
        }
        for (long number = 0; ; number++) {
            try {
                // With an expiry: Redis 7 and later replicate this in a form that older replicas skip.
                redis.setex("lettuce:" + number, 86400, String.valueOf(number));
                System.out.println(number);
            } catch (RedisException notAcknowledged) {
                Thread.sleep(10);
            }
            Thread.sleep(1);
        }
    }
}
