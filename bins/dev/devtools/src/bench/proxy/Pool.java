import com.zaxxer.hikari.HikariDataSource;
import java.sql.SQLException;
import java.util.concurrent.locks.LockSupport;

/** Commits through HikariCP, without retries. drivers.rs describes the arguments and the output. */
public class Pool {
    public static void main(String[] arguments) {
        if (System.getenv("POOLING").equals("Validating")) {
            System.setProperty("com.zaxxer.hikari.aliveBypassWindowMs", "-1");
        }
        var ports = arguments[0].split(",");
        for (var port : ports) {
            var pool = new HikariDataSource();
            pool.setJdbcUrl("jdbc:mariadb://127.0.0.1:" + port + "/app?useServerPrepStmts=true&useSsl=true&trustServerCertificate=true");
            pool.setUsername("app");
            pool.setPassword(System.getenv("MYSQL_PWD"));
            pool.setAutoCommit(false);
            pool.setMaximumPoolSize(8 / ports.length);
            for (int thread = 0; thread < 4 / ports.length; thread++) {
                new Thread(() -> work(pool)).start();
            }
        }
    }

    static void work(HikariDataSource pool) {
        long thinkNanos = Long.parseLong(System.getenv("THINK_MS")) * 1_000_000;
        for (; ; LockSupport.parkNanos(thinkNanos)) {
            try (var connection = pool.getConnection();
                    var insert = connection.prepareStatement("INSERT INTO probe VALUES (?)");
                    var select = connection.prepareStatement("SELECT LAST_INSERT_ID()")) {
                insert.setLong(1, 0);
                insert.executeUpdate();
                var rows = select.executeQuery();
                rows.next();
                long row = rows.getLong(1);
                connection.commit();
                System.out.println("commit " + Thread.currentThread().getName() + " " + row);
            } catch (SQLException error) {
                System.out.println("error " + error);
            }
        }
    }
}
