import io.lettuce.core.ClientOptions;
import io.lettuce.core.RedisClient;
import io.lettuce.core.RedisException;
import io.lettuce.core.RedisURI;
import io.lettuce.core.SslOptions;
import io.lettuce.core.api.sync.RedisStringCommands;
import io.lettuce.core.cluster.ClusterClientOptions;
import io.lettuce.core.cluster.ClusterTopologyRefreshOptions;
import io.lettuce.core.cluster.RedisClusterClient;
import java.io.File;
import java.time.Duration;

/**
 * Writes the keys PREFIX:NUMBER slowly, with a client of any mode, and prints each number that was acknowledged.
 * Arguments: PREFIX MODE URL CA_FILE. The last is empty without TLS.
 */
public final class GrowingWriter {
    public static void main(String[] arguments) throws Exception {
        RedisURI uri = RedisURI.create(arguments[2]);
        uri.setTimeout(Duration.ofSeconds(10));
        uri.getSentinels().forEach(sentinel -> sentinel.setCredentialsProvider(uri.getCredentialsProvider()));
        SslOptions ssl = arguments[3].isEmpty() ? SslOptions.create() : SslOptions.builder().trustManager(new File(arguments[3])).build();
        RedisStringCommands<String, String> redis;
        if (arguments[1].equals("cluster")) {
            RedisClusterClient client = RedisClusterClient.create(uri);
            client.setOptions(ClusterClientOptions.builder().sslOptions(ssl)
                    .topologyRefreshOptions(ClusterTopologyRefreshOptions.builder().enablePeriodicRefresh(Duration.ofSeconds(2)).build())
                    .build());
            redis = client.connect().sync();
        } else {
            RedisClient client = RedisClient.create(uri);
            client.setOptions(ClientOptions.builder().sslOptions(ssl).build());
            redis = client.connect().sync();
        }
        for (long number = 0; ; number++) {
            try {
                redis.set(arguments[0] + ":" + number, "1");
                System.out.println(number);
            } catch (RedisException notAcknowledged) {
                System.err.println(notAcknowledged);
            }
            Thread.sleep(20);
        }
    }
}
