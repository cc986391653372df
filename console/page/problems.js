// Finds what is wrong, why, and what to do. Most alerts wait a minute or more, so the views are read as well.

import {covers, pausesOf} from "./answers.js";
import {addressIn} from "./api.js";
import {pauseButton, subscriptionButton, topicPauseButton, tryNowButton} from "./commands.js";
import {splitAtSource} from "./consumers.js";
import {answersAddress, count, duration, isManaged, subscriptionAddress, tableAddress} from "./dom.js";
import {giveUpButton} from "./give_up.js";
import {CODES} from "./records.js";
import {hasFollower, isTended, withoutLead} from "./tables.js";
import {isMissing, similarTopic} from "./topics.js";

const SLOW_BACKLOG_S = 60;

// For each troubled state of a worker: the headline, and the alert that would say the same.
const STATES = {
  backing_off: ["Publishing to Kafka fails, and is tried again", "worker_backing_off"],
  paused: ["Publishing is paused", null],
  unconfigured: ["The connection to Kafka is not set up", "worker_unconfigured"],
  awaiting_adoption: ["This database is a copy, and publishes nothing until it is adopted", "awaiting_adoption"],
  incompatible: ["The extension and its library do not match", "worker_missing"],
  not_running: ["A worker is not running", "worker_missing"],
};

// The subject of an alert about a group or an acknowledgement is a topic, a space, and a name.
const ofTopic = (subject) => subject.replace(/^(\S+) (.*)$/s, '"$2" of topic "$1"');

// For each code of an alert: its heading, the heading for several after their count, the page that shows more, and what to do.
const ALERTS = {
  dead_letters: [(s) => `Topic "${s}" has dead letters`, null, "dead",
    "Fix the cause and resend them, or correct or discard them."],
  topic_refusing: [(s) => `Topic "${s}" takes no messages`, null, "topics",
    "Fix what the error names. The messages are then published automatically."],
  topic_paused: [(s) => `Topic "${s}" is paused`, "topics are paused", "topics",
    "Withdraw the messages that must not be published, and then resume the topic."],
  pending_age: [(s) => `Messages wait too long for the Kafka server "${s}"`, "Kafka servers keep messages waiting", "processes"],
  worker_missing: [(s) => `The process "${s}" is not running`, "processes are not running", "processes"],
  worker_unconfigured: [(s) => `The process "${s}" has no usable Kafka server`, "processes have no usable Kafka server", "processes"],
  worker_backing_off: [(s) => `The process "${s}" cannot go on, and keeps trying`, "processes cannot go on, and keep trying", "processes"],
  standby_gone: [(s) => `The standby${s === "standby" ? "" : ` of source "${s}"`} has gone, and messages are published without it`, "standbys have gone", "processes",
    "Bring it back. If it is gone for good, this alert ends within an hour."],
  standby_unseen: [(s) => `Source "${s}" has a standby whose position the relay cannot see`, "sources have standbys that cannot be seen", "sources",
    "Its messages wait. Grant pg_monitor to the owner of outbox there, or turn its wait_for_standbys off."],
  awaiting_adoption: [() => "This database is a copy, and waits to be adopted", "processes wait for this copy to be adopted", "processes"],
  capture_broken: [(s) => `Table ${s} may differ from its topic`, "tables may differ from their topics", "tables"],
  mirror_broken: [(s) => `The mirror ${s} may differ from its topic`, "mirrors may differ from their topics", "tables"],
  follow_stopped: [(s) => `Following schema "${s}" has stopped`, "schemas are no longer followed", "tables"],
  follow_failing: [(s) => `The follower cannot go on with ${s}`, "tables or schemas hold up the follower", "tables",
    "Fix what the error names. The work is retried automatically."],
  unexplained_difference: [(s) => `Table ${s} differed from its topic for no known cause`, "tables differed from their topics for no known cause", "tables",
    "Look for something else that writes to the topic or the copy. The alert ends after half an hour, or with outbox.accept_differences()."],
  possible_secret: [(s) => `The new column ${s} looks like a secret, and is published`, "new columns look like secrets, and are published", "tables",
    "Exclude the column if it holds a secret. The alert ends then, or after half an hour."],
  original_silent: [(s) => `The copy of schema "${s}" hears nothing from its original`, "copies hear nothing from their originals", "tables"],
  rules_missing: [(s) => `Topics stay at source "${s}", because this relay lacks their rules`, "sources have topics that lack rules", "sources"],
  relay_full: [(s) => `Topics stay at source "${s}", because the relay has no room for them`, "sources have topics that find no room", "sources"],
  rules_unsaved: [(s) => `The rules of this relay are not saved in source "${s}"`, "sources lack the latest rules", "sources",
    "Do not replace this relay until they are."],
  spare_unfit: [(s) => `This spare relay could not take over source "${s}"`, "sources could not be taken over", "sources",
    "Correct the configuration of this relay, or stop it. The other one goes on working."],
  source_stalled: [(s) => `Messages do not leave source "${s}"`, "sources have messages that do not leave", "sources",
    "Query outbox.backlog at the source to see which relay is connected."],
  source_away: [(s) => `Source "${s}" is away: its messages are not fetched`, "sources are not fetched from", "sources",
    "Start that database, or fix the connection with outbox.add_source(). Its messages wait there, and none is lost."],
  log_not_cleaned: [() => "The message log is not cleaned up"],
  backlog_limit: [() => "The backlog is near its limit", null, "topics", "Find what holds up publishing, or raise outbox.backlog_limit."],
  failed_messages: [() => "Many parked messages and dead letters take up the disk", null, "topics",
    "Fix the topics that are held up, and resend or discard the dead letters."],
  webhook_failing: [(s) => `Webhook "${s}" does not take alerts`, "webhooks do not take alerts", "alerts",
    "Fix the receiver, or set another URL with outbox.set_webhook()."],
  dead_records: [(s) => `Subscription "${s}" has dead records`, null, "consumers",
    "Fix what the error names, and resend the records. Discard only those that must never run."],
  subscription_stopped: [(s) => `Subscription "${s}" has stopped`, "subscriptions have stopped", "consumers", "Run the statement that its reason names."],
  subscription_failing: [(s) => `Subscription "${s}" fails`, "subscriptions fail", "consumers", "Fix what the error names. It is retried automatically."],
  subscription_stalled: [(s) => `Subscription "${s}" does not move`, "subscriptions do not move", "consumers",
    "Look for a function that fails or hangs, and for a Kafka transaction that a producer has left open."],
  inbox_unattended: [(s) => `No program takes the records of subscription "${s}"`, "subscriptions have no program", "consumers",
    "Start its workers. If they run, check that they commit receive and fail, which a pool without autocommit does not do for them."],
  inbox_full: [(s) => `The inbox of subscription "${s}" is full`, "inboxes are full", "consumers",
    "Fix what the errors name, and resend the dead records. Discard only those that must never run."],
  group_stalled: [(s) => `Consumer group ${ofTopic(s)} does not move`, "consumer groups do not move", "consumers",
    "The consumers are down, hang or do not commit. Restart them: they continue where they stopped."],
  group_unreadable: [(s) => `The offsets of group ${ofTopic(s)} cannot be read`, "groups have offsets that cannot be read", "consumers",
    "Fix what the error names."],
  ack_late: [(s) => `Consumer ${ofTopic(s)} has late or failed answers`, "consumers have late or failed answers", "consumers",
    "See that the consumer runs, and resend its dead records. Under Missing answers you can waive those that are no longer needed."],
};

export function headingOf({code, subject}) {
  if (subject === "*") return `There are more alerts of the kind ${code}`;
  return ALERTS[code]?.[0](subject) ?? `There is an alert ${code} about "${subject}"`;
}

// A problem with the words of the alert `code`, unless `more` has better ones. Problems of one `kind` share a banner, in which
// `summed` words the sum of their `amount`. `actions` makes the buttons.
function problem(code, subject, text, more = {}) {
  const [, several, page = "alerts", remedy] = ALERTS[code] ?? [];
  const kind = more.kind ?? code;
  const href = /^(subscription_|inbox_|dead_records)/.test(code) && subject !== "*" ? subscriptionAddress(subject) : null;
  return {tone: "warning", code, kind, key: `${kind} ${subject ?? text}`, subject, title: headingOf({code, subject: subject ?? ""}),
    several: several ?? `problems of the kind ${kind}`, text, remedy, page, href, ...more};
}

const ofStandby = (text, title) => problem("worker_backing_off", null, text, {kind: "standby", tone: "bad", title, several: "standbys are away",
  remedy: "Bring the standby back. If it is gone for good and a setting names it, take it out there, and reload."});

function ofWorker({process, worker, state, reason: text, code: cause}) {
  const [title, code] = STATES[state];
  if (cause === "waiting_for_standby") return ofStandby(text, "A standby is away or behind: publishing waits for it");
  if (cause === "other_server") return problem(code, null, text, {tone: "bad", page: "processes", title: "Another server may publish for this database"});
  if (cause === "standby") return problem(code, null, text, {kind: "in_recovery", tone: "neutral", page: "processes", title: "This server is a standby"});
  const shared = {kind: state, page: "processes", several: `processes are ${state.replace("_", " ")}`};
  if (worker == null) return problem(code, null, text, {...shared, title: `The process "${process}" is ${state.replace("_", " ")}`});
  return problem(code, null, text, {...shared, tone: "bad", title, actions: () => (state === "paused" && cause !== "disabled" ? [pauseButton(true)] : [])});
}

// The processes of a database often share one cause. Workers come first in the view, and speak for the others.
function ofWorkers(workers) {
  const isFirst = (worker, index, all) => all.findIndex((other) => other.reason === worker.reason) === index;
  return workers.filter((worker) => worker.state in STATES).filter(isFirst)
    .map((worker) => ({...ofWorker(worker), stopsPublishing: worker.worker != null}));
}

function ofParked({topic, parked, last_error}, {topics}, alertText) {
  const text = last_error ?? alertText("topic_refusing", topic);
  const summed = (sum) => `topics are ${isMissing(text) ? "missing in Kafka" : "held up"}: ${count(sum, "message")} parked`;
  const shared = {title: `Topic "${topic}" is held up: ${count(parked, "message")} parked`, amount: parked, summed};
  if (!isMissing(text)) return problem("topic_refusing", topic, text, {...shared, actions: () => [tryNowButton(topic)]});
  // The search for a similar name is made only for the problems that are shown.
  const hint = () => [similarTopic(topic, topics)].filter(Boolean).map((similar) => ` Did you mean "${similar}"?`).join("");
  const giveUp = () => giveUpButton(topic, similarTopic(topic, topics), true);
  const actions = () => [tryNowButton(topic), giveUp()];
  const remedy = "Create the topic in Kafka. If its name is wrong, fix the producer, and redirect or discard the messages.";
  return problem("topic_refusing", topic, text, {...shared, kind: "topic_missing", remedy, hint, actions});
}

// The search shows it too, since that is where messages are withdrawn.
function ofPause(pause, topics) {
  const waiting = topics.filter(({topic}) => covers(pause, topic)).reduce((sum, row) => sum + row.parked + (row.pending ?? 0), 0);
  return problem("topic_paused", pause, `Nothing is published to it. It has ${count(waiting, "waiting message")}.`,
    {title: ALERTS.topic_paused[0](pause), alsoOn: "search", href: pause.endsWith("*") ? null : `#topic/${pause}`,
      actions: () => [topicPauseButton(pause, true)]});
}

// A monitor cannot count withdrawn messages. It knows only the one reason that the alert names.
function ofLetters({topic, dead, withdrawn}, captures, alert) {
  const reason = alert?.replace(/^.*?outbox\.dead_letters: /, "");
  const isOfWithdrawal = reason?.startsWith("withdrawn by ");
  const behind = alert?.match(/^[^:]*?(, holding back [^,]*)/)?.[1] ?? "";
  const ofTable = captures.some((row) => row.topic === topic)
    && {hint: () => " For a captured table, change the row instead of correcting its message, and then resend it or repair the table."};
  const amount = dead - (withdrawn ?? 0);
  const remedy = "Discard the withdrawn messages. Resend one only if it is to be published after all.";
  const failed = problem("dead_letters", topic, (withdrawn != null && isOfWithdrawal ? null : reason) ?? "The page of dead letters names the reason.",
    {tone: "bad", title: `Topic "${topic}" has ${count(amount, "dead letter")} to resend or discard${behind}`, amount,
      summed: (sum) => `topics have ${count(sum, "dead letter")}`, ...ofTable,
      ...(isOfWithdrawal && withdrawn == null && {title: `Topic "${topic}" has withdrawn messages among its ${count(dead, "dead letter")}`, remedy})});
  const ofWithdrawn = problem("dead_letters", topic, "They are not published, and stay among the dead letters until you decide.",
    {kind: "withdrawn", title: `Topic "${topic}" has ${count(withdrawn, "withdrawn message")}`, amount: withdrawn, remedy,
      summed: (sum) => `topics have ${count(sum, "withdrawn message")}`});
  return [amount && failed, withdrawn && ofWithdrawn].filter(Boolean);
}

function ofTopics(state, alertText) {
  const {overview, topics, captures} = state;
  const dead = topics.filter((row) => row.dead).flatMap((row) => ofLetters(row, captures, alertText("dead_letters", row.topic)));
  const waitsForLetters = (row) => row.dead && row.last_error?.startsWith("messages wait for a dead letter");
  const held = topics.filter((row) => row.parked && !row.pause && !waitsForLetters(row)).map((row) => ofParked(row, state, alertText));
  return [...dead, ...pausesOf(overview).map((pause) => ofPause(pause, topics)), ...held];
}

function ofSubscription(subscription, isMirror) {
  const {name, state, code, reason, lag} = subscription;
  const waiting = lag ? `${count(lag, "record")} waiting` : null;
  if (state === "stopped") return problem("subscription_stopped", name, reason, {tone: "bad"});
  if (state === "paused") {
    const title = `Subscription "${name}" is paused`;
    return problem("subscription_stalled", name, waiting, {kind: "subscription_paused", title, several: "subscriptions are paused", remedy: null,
      actions: () => [subscriptionButton(subscription)]});
  }
  if (code === "record_failed" && isMirror) {
    const remedy = `Fix what the error names. The record is retried automatically, and is a dead record after ${count(subscription.attempts, "attempt")}.`;
    return problem("subscription_failing", name, reason, {tone: "bad", title: `The mirror "${name}" cannot apply a record`, remedy});
  }
  if (code === "record_failed") {
    const title = `The function ${subscription.function} of subscription "${name}" fails`;
    const remedy = `Fix the function. The record is retried automatically, and is a dead record after ${count(subscription.attempts, "attempt")}.`;
    return problem("subscription_failing", name, reason, {tone: "bad", title, remedy});
  }
  const hasOwnBanner = code === "inbox_full" || (isManaged() && ["no_relay", "standby"].includes(code));
  if (code && !hasOwnBanner && ![code, state].includes("starting")) return problem("subscription_failing", name, reason);
  return subscription.progress === "stalled" ? problem("subscription_stalled", name, waiting) : null;
}

function ofGroup({topic, group, lag, partitions, last_error, progress}) {
  if (last_error) return problem("group_unreadable", `${topic} ${group}`, last_error);
  if (progress !== "stalled") return null;
  const mayBeMarkers = (partitions ?? [{lag}]).every((partition) => partition.lag <= 1);
  const remedy = "See that the consumers run. If they do, nothing may be wrong: a marker of a Kafka transaction takes an offset, and some clients do not commit past it.";
  return problem("group_stalled", `${topic} ${group}`, `It is ${count(lag, "record")} behind, and does not commit.`, mayBeMarkers ? {remedy} : {tone: "bad"});
}

// A mirror is a subscription that the page of tables also shows.
function ofConsumers({subscriptions, ofSources: remote = [], groups, acks, records}, mirrors) {
  const isMirror = (name) => mirrors.some(({subscription}) => subscription === name);
  const dead = [...subscriptions, ...remote].filter((row) => row.dead).map(({name, dead, last_error}) => {
    const {reason, error_code} = records.findLast((record) => record.subscription === name) ?? {};
    return problem("dead_records", name, reason ? `${reason} (${error_code})` : last_error,
      {tone: "bad", title: `Subscription "${name}" has ${count(dead, "dead record")} to resend or discard`, amount: dead,
        summed: (sum) => `subscriptions have ${count(sum, "dead record")}`, ...(error_code in CODES && {remedy: CODES[error_code]})});
  });
  const late = acks.filter((ack) => ack.missing > 0).map(({topic, consumer, oldest_unacked: id, missing}) =>
    problem("ack_late", `${topic} ${consumer}`,
      `It has failed or is late for ${count(missing, "message")}.${id ? ` The oldest one that waits is message ${id}.` : ""}`,
      {href: answersAddress({topic, consumer})}));
  const own = [...[...subscriptions, ...remote].map((row) => ofSubscription(row, isMirror(row.name))), ...dead].filter(Boolean);
  return [...own.map((found) => ({...found, alsoOn: isMirror(found.subject) && "tables"})), ...groups.map(ofGroup).filter(Boolean), ...late];
}

// The headlines for what a relay says of a source, in outbox.sources and in the source's outbox.backlog.
const RELAY_WAITS = {
  copy: "This database may be a copy, and waits to be adopted",
  other_cluster: "The relay reaches another Kafka cluster, so nothing is published",
  waiting_for_standby: "A standby is away or behind: publishing waits for it",
  standby_gone: "The standby has gone, and messages are published without it",
  standby_unseen: "The relay cannot see how far the standby is",
};

const SOURCE_WAITS = {
  copy: (name) => `Source "${name}" is not fetched from until a copy is adopted`,
  other_cluster: (name) => `Source "${name}" belongs to another Kafka cluster, and is not fetched from`,
  waiting_for_standby: (name) => `The standby of source "${name}" is away or behind: publishing waits for it`,
};

function ofSource({name, state, reason, code}) {
  if (["standby_gone", "standby_unseen"].includes(code)) return problem(code, name, reason, {alsoOn: "sources"});
  if (state === "waiting" && code in SOURCE_WAITS) return problem("spare_unfit", name, reason);
  if (["running", "waiting", "paused"].includes(state) || code === "standby") return null;
  if (code === "source_unreachable") return problem("source_away", name, reason, {tone: "bad"});
  const ofWait = code in SOURCE_WAITS && {tone: "bad", title: SOURCE_WAITS[code](name)};
  return problem("source_away", name, reason, {title: `Source "${name}" is not fetched from`, remedy: null, ...ofWait});
}

// A relay only counts the records and answers of a source, so their problems lead to that database.
function atSource(overview, found) {
  const isOfConsumer = /^(subscription_|inbox_|dead_records|ack_late)/.test(found.code) && found.subject;
  if (isOfConsumer && overview.sources.some(({name}) => name === found.subject)) return {...found, href: "#sources"};
  const {source, there} = isOfConsumer ? splitAtSource(overview, found.subject) : {};
  if (!source) return found;
  const page = found.code === "ack_late" ? "#answers" : subscriptionAddress(there);
  return {...found, href: addressIn(`source ${source}`, page), alsoOn: {dead_records: "records", ack_late: "answers"}[found.code],
    remedy: `${found.remedy ?? ""} The database of source "${source}" has the details, and the console can open it.`.trim()};
}

// A managed database knows of its messages only how many wait or are dead. Its relay has the reasons.
function ofManaged({backlog: {relay, waiting, age, dead, code}, is_standby}, {acks}) {
  const ofRelay = (kind, title, text, page, more) => problem(kind, null, text, {title, page: "overview", href: addressIn("relay", page), ...more});
  if (is_standby) return [ofRelay("in_recovery", "This server is a standby", "It does not see the relay.", "#sources", {tone: "neutral"})];
  const unread = acks[0]?.problem;
  return [
    code in RELAY_WAITS && ofRelay(code, RELAY_WAITS[code], "The relay's page Sources has the reason, and what to do.", "#sources",
      {tone: code.startsWith("standby") ? "warning" : "bad"}),
    !relay && !(code in RELAY_WAITS) && ofRelay("no_relay", "No relay is connected", "Nothing is published, and no inbox is filled. Workers go on with the stored records.",
      "#sources", {tone: "bad", alsoOn: "consumers", remedy: "Start the relay. If it runs, its page Sources says what is in its way."}),
    relay && age > SLOW_BACKLOG_S && ofRelay("source_stalled", `Messages have waited for up to ${duration(age)}`,
      `Kafka lacks ${count(waiting, "message")}. The relay's console says why.`, "#overview"),
    dead > 0 && ofRelay("dead_letters", `The relay has ${count(dead, "dead letter")} of this database`, "Its page Dead letters names the reason.",
      "#dead", {tone: "bad"}),
    unread && ofRelay("answers_unread", "Answers are not read, and none becomes late", unread, "#alerts", {alsoOn: "answers"}),
  ].filter(Boolean);
}

// Dead records are shown as a problem of their own.
function ofTables({overview, captures, warnings, mirrors}, alertText) {
  // A monitor cannot read which problems the follower tends, so it gets only those that have raised an alert.
  const needsPerson = (row) => (overview.operator || !hasFollower(overview) ? !isTended(row) : alertText("capture_broken", row.source));
  const cause = ({problem, source}) => withoutLead(problem ?? alertText("capture_broken", source)) ?? "The page of the table names the cause.";
  return [
    ...captures.filter((row) => row.isBroken && needsPerson(row)).map((row) => problem("capture_broken", row.source, cause(row), {href: tableAddress(row.source)})),
    ...mirrors.filter((row) => row.problem && !isTended(row) && !row.problem.includes("outbox.dead_records"))
      .map((row) => problem("mirror_broken", row.subscription, withoutLead(row.problem), {href: tableAddress(row.target)})),
    ...warnings.map(({topic, topic_warning}) => problem("topic_forgets", topic, topic_warning,
      {title: `Topic "${topic}" will forget rows of its table`, several: "topics will forget rows of their tables", page: "tables"})),
  ];
}

// The alert "*" stands for all of its kind beyond ten, and its text begins with their number. A captured table that only an alert names
// is at a source.
const ofAlert = ({code, subject, text}) => problem(code, subject, text, {
  ...(subject === "*" && {standsFor: parseInt(text) || 1}),
  ...(code === "capture_broken" && {
    kind: "source_capture_broken", page: "tables", text: withoutLead(text), href: subject === "*" ? null : tableAddress(subject),
    remedy: "Run the statements at the source, except those that the text names for the relay.",
  }),
});

export const isOn = (here) => ({page, alsoOn}) => here === page || here === alsoOn;

// The worst problems come first.
export function findProblems(state) {
  const {overview, setup, consumers, captures, mirrors} = state;
  const open = overview.alerts.filter((alert) => !alert.ended_at);
  const alertText = (code, subject) => open.find((alert) => alert.code === code && alert.subject === subject)?.text;
  const workers = ofWorkers(overview.workers);
  const absent = workers.some(({kind}) => kind === "standby") ? [] : setup.absent_standbys;
  const seen = [
    ...workers, ...absent.map((text) => ofStandby(text, "A standby is away: new messages will wait for it")),
    ...(setup.is_managed ? ofManaged(overview, consumers) : []),
    ...overview.sources.map(ofSource).filter(Boolean), ...ofConsumers(consumers, mirrors), ...ofTopics(state, alertText),
    ...ofTables(state, alertText),
  ];
  // An alert stays open for some seconds after its cause has gone. For these kinds the console knows better.
  const isUncounted = (subject) => splitAtSource(overview, subject).source && !consumers.ofSources.some(({name}) => name === subject);
  const isSeen = ({code, subject}) => ["dead_letters", "topic_refusing", "topic_paused"].includes(code)
    || (code === "dead_records" && !isUncounted(subject))
    || (code === "capture_broken" && captures.some(({source}) => source === subject))
    || (code === "mirror_broken" && mirrors.some(({subscription}) => subscription === subject))
    || seen.some((other) => other.code === code && (!other.subject || [other.subject, "*"].includes(subject)));
  const all = [...seen, ...open.filter((alert) => !isSeen(alert)).map(ofAlert)].map((found) => atSource(overview, found));
  return all.sort((a, b) => (b.tone === "bad") - (a.tone === "bad"));
}
