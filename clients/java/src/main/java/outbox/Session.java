package outbox;

import com.zaxxer.hikari.HikariDataSource;
import java.sql.Connection;
import java.sql.SQLException;
import java.util.List;
import org.springframework.jdbc.core.ArgumentPreparedStatementSetter;
import org.springframework.jdbc.core.RowMapper;
import org.springframework.jdbc.core.RowMapperResultSetExtractor;

/** The loop's connection. It has a pool of its own, so that leases are extended while the service's pool is empty. */
final class Session implements AutoCloseable {
  /** A statement of the worker's own gets its answer within this time. */
  static final int DEADLINE_MILLIS = 10_000;

  private final HikariDataSource pool = new HikariDataSource();
  private Connection connection;

  Session(HikariDataSource ofService, String name) {
    ofService.copyStateTo(pool);
    pool.setPoolName(name);
    pool.setMaximumPoolSize(1);
    pool.setAutoCommit(true);
    pool.setConnectionTimeout(5000);
    pool.setLeakDetectionThreshold(0); // The connection is kept.
  }

  /** Sets the isolation level for this one call, because behind PgBouncer a session's setting would reach other clients. */
  <T> List<T> call(String sql, RowMapper<T> rows, Object... values) throws SQLException {
    if (connection == null) {
      connection = pool.getConnection();
      connection.setNetworkTimeout(Runnable::run, DEADLINE_MILLIS);
    }
    try (var statement = connection.prepareStatement("SET transaction_isolation = 'read committed'; " + sql)) {
      new ArgumentPreparedStatementSetter(values).setValues(statement);
      statement.execute();
      statement.getMoreResults();
      return new RowMapperResultSetExtractor<>(rows).extractData(statement.getResultSet());
    }
  }

  boolean isLost() throws SQLException {
    return connection == null || connection.isClosed();
  }

  void disconnect(Exception cause) {
    if (connection == null) return;
    Attempt.endIfReadOnly(cause, connection);
    pool.evictConnection(connection);
    connection = null;
  }

  @Override public void close() {
    disconnect(null);
    pool.close();
  }
}
