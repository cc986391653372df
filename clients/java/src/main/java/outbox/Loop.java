package outbox;

import static outbox.Worker.log;

import java.net.SocketTimeoutException;
import java.sql.SQLException;
import java.time.OffsetDateTime;
import java.util.ArrayList;
import java.util.List;
import java.util.UUID;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import java.util.stream.Stream;
import org.springframework.jdbc.core.RowMapper;
import outbox.Job.Change;
import outbox.Worker.InboxRecord;

/**
 * Receives records, extends leases and gives records back, in one thread. All times are in nanoseconds.
 * clients/README.md explains the rules, which the workers of all languages share.
 */
final class Loop implements Runnable {
  static final String RECEIVE = "SELECT * FROM outbox.receive(?, ?, ?::interval)";
  static final RowMapper<InboxRecord> RECORD = (row, n) -> new InboxRecord(
      row.getString("lease"), row.getObject("record_id", UUID.class), row.getString("subscription"), row.getString("topic"),
      row.getInt("partition"), row.getLong("offset"), row.getString("key"), row.getString("payload"), row.getBytes("key_bytes"),
      row.getBytes("payload_bytes"), row.getString("headers"), row.getObject("timestamp", OffsetDateTime.class),
      row.getString("message_id"), row.getInt("attempt"));
  private static final RowMapper<Boolean> ANY_ROW = (row, n) -> true;
  private static final String LEASE_RAN_OUT = "SELECT true FROM outbox.inbox WHERE record_id = ? AND error_code = '57014'";
  private static final long SECOND = 1_000_000_000;
  private static final long QUICK_WORK = 10_000_000; // The loop waits this long for a handler, before it waits in the server.
  private static final long SHORT_GAP = 1_000_000; // It waits this long for each further one.
  private static final long LONGEST_WAIT = 950_000_000; // Below a second, a common limit of statement_timeout and of the log of slow statements.

  volatile boolean stopping;

  private final Worker worker;
  private final Session session;
  private final int places;
  private final List<Job> jobs = new ArrayList<>(); // Each takes a place.
  private final BlockingQueue<Job> ended = new LinkedBlockingQueue<>();
  private Job suspect; // Its record may kill the process, so no other job begins beside it.
  private long lastStart = System.nanoTime() - QUICK_WORK;

  Loop(Worker worker, Session session, int places) {
    this.worker = worker;
    this.session = session;
    this.places = places;
  }

  @Override public void run() {
    try (session) {
      while (!stopping || !jobs.isEmpty()) {
        try {
          turn();
        } catch (SQLException | RuntimeException error) {
          recover(error);
          // The records that could not be given back come again when their leases have run out.
          if (stopping && running().findAny().isEmpty()) return;
        }
      }
    } catch (InterruptedException interrupted) {
      log.error("the worker was interrupted, and takes no more records");
    }
  }

  private void turn() throws SQLException, InterruptedException {
    long wait = lookAfterJobs();
    boolean runsAlone = jobs.contains(suspect) && suspect.age() < worker.leaseTime.toNanos();
    if (stopping || runsAlone || jobs.size() == places) {
      collect(wait);
      return;
    }
    // The commit of a handler frees the next record of its key, which a receive that waits in a managed database finds late.
    if (System.nanoTime() - lastStart < QUICK_WORK) wait = 0;
    var records = session.call(RECEIVE, RECORD, worker.consumer, places - jobs.size(), wait / 1000 + " us");
    for (var record : records) start(record, records.size() == 1);
    awaitQuickWork();
  }

  private void start(InboxRecord record, boolean cameAlone) throws SQLException, InterruptedException {
    boolean stillRuns = record.attempt() > 1 && running().anyMatch(other -> other.record.recordId().equals(record.recordId()));
    var job = new Job(worker, record);
    new Thread(() -> work(job, stillRuns), "outbox-" + record.subscription()).start();
    jobs.add(job);
    lastStart = job.beganAt;
    if (cameAlone && record.attempt() >= 3 && !session.call(LEASE_RAN_OUT, ANY_ROW, record.recordId()).isEmpty()) suspect = job;
  }

  /** Runs in the job's thread. */
  private void work(Job job, boolean stillRuns) {
    try {
      if (stopping) {
        job.giveBack = new Change("snooze(?, '0')");
      } else if (stillRuns) { // A handler that hangs would otherwise take one more place with each attempt.
        job.giveBack = new Change("fail(?, 'the handler of an earlier attempt still runs', true, 'StillRunning')");
      } else {
        job.giveBack = job.work();
      }
    } finally {
      ended.offer(job);
    }
  }

  /** Waits for a job to end. While more end in quick succession it waits on, so that one receive fills all their places. */
  private void awaitQuickWork() throws InterruptedException {
    long wait = lastStart + QUICK_WORK - System.nanoTime();
    while (collect(wait) && running().anyMatch(job -> job.age() < QUICK_WORK)) wait = SHORT_GAP;
  }

  /** Notes the jobs that have ended. If none has, it waits for one. Returns whether it has found any. */
  private boolean collect(long wait) throws InterruptedException {
    Job first = jobs.isEmpty() ? null : ended.poll(wait, TimeUnit.NANOSECONDS);
    for (Job job = first; job != null; job = ended.poll()) job.hasEnded = true;
    return first != null;
  }

  private Stream<Job> running() throws InterruptedException {
    collect(0);
    return jobs.stream().filter(job -> !job.hasEnded);
  }

  /** Returns the time until it must be called again. */
  private long lookAfterJobs() throws SQLException {
    long wait = LONGEST_WAIT;
    for (var job : List.copyOf(jobs)) {
      if (job.hasEnded) {
        if (job.giveBack != null) changeLease(job, job.giveBack);
        jobs.remove(job);
      } else if (job.isLetGo) {
        continue;
      } else if (job.age() > worker.longestWork.toNanos()) {
        log.error("{} takes too long, so its lease will run out", job.record);
        job.isLetGo = true;
      } else {
        if (System.nanoTime() - job.extendAt >= 0) {
          changeLease(job, new Change("extend_lease(?, ?::interval)", worker.leaseTime.toString()));
          job.extendAt = System.nanoTime() + worker.leaseTime.toNanos() / 3;
        }
        wait = Math.min(wait, Math.max(0, job.extendAt - System.nanoTime()));
      }
    }
    return wait;
  }

  /** Throws only if the call should be repeated on another connection. */
  private void changeLease(Job job, Change change) throws SQLException {
    Object[] values = Stream.concat(Stream.of(job.record.lease()), Stream.of(change.values())).toArray();
    try {
      // A handler that hangs in its commit has locked its record. Waiting for it would let the other leases run out.
      session.call("SELECT set_config('lock_timeout', '100ms', true), outbox." + change.call(), ANY_ROW, values);
    } catch (SQLException error) {
      if (session.isLost() || Attempt.READ_ONLY.equals(error.getSQLState())) throw error;
      log.warn("outbox.{} has failed: {}", change.call(), error.toString());
    }
  }

  private void recover(Exception error) throws InterruptedException {
    log.warn("connecting again: {}", error.toString());
    session.disconnect(error);
    if (error.getCause() instanceof SocketTimeoutException) cutLostSessions();
    else Thread.sleep(1000);
  }

  /**
   * If a new session commits at once, then the server is not slow, and something between has lost the old sessions.
   * The handlers would wait for ever in theirs.
   */
  private void cutLostSessions() throws InterruptedException {
    var first = running().findFirst();
    if (first.isEmpty()) return;
    long askedAt = System.nanoTime();
    try {
      session.call("SELECT outbox.extend_lease(?, ?::interval)", ANY_ROW, first.get().record.lease(), worker.leaseTime.toString());
      if (System.nanoTime() - askedAt >= SECOND) return;
      for (var job : jobs) job.attempt.cut();
    } catch (SQLException | RuntimeException error) {
      session.disconnect(error);
    }
  }
}
