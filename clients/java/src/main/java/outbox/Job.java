package outbox;

import static outbox.Worker.log;

import java.util.concurrent.TimeUnit;
import org.springframework.core.NestedExceptionUtils;

/** One attempt of a record in a thread of its own. It decides what becomes of the record. */
final class Job {
  /** A call of an SQL function, and its parameters after the lease. */
  record Change(String call, Object... values) {}

  final Worker.InboxRecord record;
  final Attempt attempt;
  final long beganAt = System.nanoTime();
  long extendAt = beganAt + TimeUnit.SECONDS.toNanos(1);
  /** The lease is no longer extended. */
  boolean isLetGo;
  boolean hasEnded;
  /** It stays null if the record is finished. */
  Change giveBack;

  private final boolean hasHandler;

  Job(Worker worker, Worker.InboxRecord record) {
    this.record = record;
    attempt = new Attempt(worker, record);
    hasHandler = worker.handlers.containsKey(record.subscription());
  }

  long age() {
    return System.nanoTime() - beganAt;
  }

  /** Returns the call that gives the record back. */
  Change work() {
    if (!hasHandler) {
      log.warn("{} has no handler here, so it is left to other workers", record);
      return rest("snooze(?, '1 min')");
    }
    try {
      attempt.run();
      return null;
    } catch (Throwable error) {
      return after(error);
    }
  }

  private Change after(Throwable error) {
    if (!attempt.hasBegun) {
      log.error("the transaction of {} could not begin, so it keeps its attempt", record, error);
      return rest("snooze(?, '0')");
    }
    if (!(error instanceof Attempt.TransactionEnded) && Attempt.LEASE_ENDED.equals(Attempt.sqlStateOf(error))) {
      log.info("{} was finished elsewhere, so this work is rolled back", record);
      return null;
    }
    log.error("{} has failed in attempt {}", record, record.attempt(), error);
    boolean retry = !(error instanceof Worker.DoNotRetry || error instanceof Attempt.TransactionEnded);
    return new Change("fail(?, ?, ?, ?)", reasonOf(error), retry, error.getClass().getSimpleName());
  }

  /** Spring and Hibernate often leave the database's words to the cause. PostgreSQL's text cannot have the byte 0. */
  private static String reasonOf(Throwable error) {
    String reason = error.toString();
    String cause = NestedExceptionUtils.getMostSpecificCause(error).getMessage();
    return (cause == null || reason.contains(cause) ? reason : reason + ": " + cause).replace('\0', ' ');
  }

  /** Keeps the job's place for a second, or the worker would spin over the whole backlog. */
  private static Change rest(String call) {
    try {
      Thread.sleep(1000);
    } catch (InterruptedException interrupted) {
      Thread.currentThread().interrupt();
    }
    return new Change(call);
  }
}
