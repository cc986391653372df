package outbox;

import com.zaxxer.hikari.HikariDataSource;
import com.zaxxer.hikari.util.Credentials;
import java.sql.Connection;
import java.sql.SQLException;
import java.util.List;
import java.util.Properties;
import org.springframework.jdbc.core.ArgumentPreparedStatementSetter;
import org.springframework.jdbc.core.RowMapper;
import org.springframework.jdbc.core.RowMapperResultSetExtractor;

/** The loop's connection. It has a pool of its own, so that leases are extended while the service's pool is empty. */
final class Session implements AutoCloseable {
  /** A statement of the worker's own gets its answer within this time. */
  static final int DEADLINE_MILLIS = 10_000;

  // These hold for one call, since behind PgBouncer a session's setting would reach other clients.
  // The server gives up before the worker does. Otherwise it would later lease records to a connection that is gone.
  private static final String SETTINGS = "SET transaction_isolation = 'read committed'; SELECT set_config('statement_timeout', '8s', true);";

  /** The last call has succeeded. */
  volatile boolean isAnswered;

  private final HikariDataSource ofService;
  private final String name;
  private HikariDataSource pool;
  private Connection connection;

  Session(HikariDataSource ofService, String name) {
    this.ofService = ofService;
    this.name = name;
  }

  <T> List<T> call(String sql, RowMapper<T> rows, Object... values) throws SQLException {
    if (connection == null) connect();
    try (var statement = connection.prepareStatement(SETTINGS + sql)) {
      new ArgumentPreparedStatementSetter(values).setValues(statement);
      statement.execute();
      statement.getMoreResults();
      statement.getMoreResults();
      isAnswered = true;
      return new RowMapperResultSetExtractor<>(rows).extractData(statement.getResultSet());
    }
  }

  /** Each connection gets a new copy of the service's pool, whose password may have changed. A subclass of that may compute it. */
  private void connect() throws SQLException {
    close();
    pool = new HikariDataSource() {
      @Override public String getUsername() { return ofService.getUsername(); }
      @Override public String getPassword() { return ofService.getPassword(); }
      @Override public Credentials getCredentials() { return ofService.getCredentials(); } // HikariCP calls this from version 6 on.
      @Override public Properties getDataSourceProperties() { return propertiesWithDeadline(); }
    };
    ofService.copyStateTo(pool);
    pool.setPoolName(name);
    pool.setMaximumPoolSize(1);
    pool.setAutoCommit(true);
    pool.setConnectionTimeout(5000);
    pool.setLeakDetectionThreshold(0); // The connection is kept.
    connection = pool.getConnection();
    connection.setNetworkTimeout(Runnable::run, DEADLINE_MILLIS);
  }

  /** The driver ignores HikariCP's timeout, and would wait for ever for a proxy that has lost the connection during the login. */
  private Properties propertiesWithDeadline() {
    var properties = new Properties();
    // A class of DataSource fails on a property that it does not know, where a driver ignores it.
    if (ofService.getDataSourceClassName() == null) properties.setProperty("socketTimeout", String.valueOf(DEADLINE_MILLIS / 1000));
    properties.putAll(ofService.getDataSourceProperties());
    return properties;
  }

  boolean isLost() throws SQLException {
    return connection == null || connection.isClosed();
  }

  void disconnect(Exception cause) {
    isAnswered = false;
    if (connection != null) Attempt.endIfReadOnly(cause, connection);
    close();
  }

  @Override public void close() {
    if (connection != null) pool.evictConnection(connection);
    if (pool != null) pool.close();
    connection = null;
    pool = null;
  }
}
