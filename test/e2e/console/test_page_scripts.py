"""Functions of the scripts in console/page, called with given values on one open page."""

import contextlib
import uuid

import pytest
from harness.console_stage import Stage


@pytest.fixture(scope="module")
def page(chromium, shared_cluster, kafka):
    name = f"page_scripts_{uuid.uuid4().hex[:8]}"
    with contextlib.ExitStack() as stack:
        stage = Stage(shared_cluster, shared_cluster.createdb_with_extension(name), kafka, stack.enter_context, topic=name, role=name)
        chromium.open(stage.console.link)
        yield chromium
        chromium.open("about:blank")
    shared_cluster.dropdb(name)


@pytest.mark.release
def test_the_curves_are_rates_and_quantiles_between_two_samples(page):
    def sample(time, *counts):
        bounds = zip(("2", "10", "+Inf"), counts, strict=True)
        metrics = [{"name": "outbox_publish_latency_seconds_bucket", "le": le, "value": count} for le, count in sorted(bounds)]
        return {"time": time, "lanes": [], "metrics": [*metrics, {"name": "outbox_messages_published_total", "value": counts[-1]}]}

    def point(now):
        found = page.evaluate("import('/charts.js').then((charts) => charts.pointOf(...arguments))", now, sample(10, 50, 50, 50))
        return [found.get(name) for name in ("published", "median", "p99")]

    assert point(sample(12, 75, 125, 150)) == [50, 6, 10]
    assert point(sample(12, 50, 50, 50)) == [0, None, None]
    assert point(sample(12, 1, 1, 1)) == [None, None, None], "the counters were reset"
    top = "import('/charts.js').then((charts) => charts.axisTop(arguments[0], {leastTop: 0.001, clips: true}))"
    assert page.evaluate(top, [0.002] * 20 + [1020]) == 0.01, "one outlier does not set the axis"


def test_a_banner_counts_the_problems_that_one_alert_stands_for(page):
    subjects = {"*": "40 more, such as branch: t10"} | {f"branch: t{number}": "its trigger was dropped" for number in range(10)}
    alerts = [{"code": "capture_broken", "subject": subject, "text": text} for subject, text in subjects.items()]
    banner = """Promise.all(['answers', 'problems', 'banners'].map((name) => import(`/${name}.js`))).then(async ([a, p, b]) => {
        const answers = await a.getAnswers();
        answers.overview.alerts = arguments[0];
        b.showBanners({problems: p.findProblems({...answers, topics: [], captures: []})}, "overview");
        return [document.querySelector("#problems").innerText, document.querySelector("#problems a").hash];
    })"""
    text, details = page.evaluate(banner, alerts)
    assert "50 tables may differ" in text and "branch: t0, branch: t1, branch: t2 and 47 more" in text
    assert details == "#tables"


def test_a_command_is_carried_out_while_another_one_waits(page):
    both = """import('/commands.js').then(({command}) => {
        const done = [];
        const waits = command("Waits", () => new Promise(() => done.push("first")));
        for (const button of [waits, waits, command("Next", () => done.push("second"))]) button.click();
        return done;
    })"""
    assert page.evaluate(both) == ["first", "second"]


def test_a_count_that_is_not_known_is_not_shown_as_zero(page):
    counts = """Promise.all([import('/counts.js'), import('/topics.js')]).then(([counts, topics]) => {
        const series = [{name: "outbox_topic_messages_published_total", labels: {topic: "*"}, value: 9}];
        const overview = {time: 1, series, metrics: [], lanes: [{pending: null}]};
        const backlog = Array.from({length: 256}, (_, number) => ({topic: `t${number}`, pending: 1, is_complete: true}));
        const row = topics.topicsOf({overview, known: [{topic: "further"}], backlog}, []).find(({topic}) => topic === "further");
        counts.showCounts(overview, {acks: [], subscriptions: [{lag: 0}, {lag: null}], ofSources: []});
        return [document.querySelector("#counts").textContent, topics.TOPIC_COUNTS.Published(row), topics.TOPIC_COUNTS.Pending(row)];
    })"""
    overview, *of_topic = page.evaluate(counts)
    assert "pending, not counted" in overview and "–consumer lag" in overview and of_topic == ["not counted", "not counted"]


def test_json_is_indented_without_changing_a_value(page):
    indented = "import('/bytes.js').then((bytes) => bytes.indented(arguments[0]))"
    assert page.evaluate(indented, '{"2":9007199254740993, "1":["a, \\"{"],"e":{}}').splitlines() == [
        *("{", '  "2": 9007199254740993,', '  "1": [', '    "a, \\"{"', "  ],", '  "e": {}', "}")
    ]
    assert page.evaluate(indented, '{"cut": [1,') == '{"cut": [1,'


def test_a_preview_marks_json_that_is_cut_and_shows_line_ends_of_windows_as_text(page):
    preview = "import('/bytes.js').then((bytes) => bytes.preview(arguments[0], 'key').textContent)"
    assert page.evaluate(preview, {"key_json": '{"id": 123', "key_size": 9}) == '{"id": 123… (decoded from 9 bytes)'
    assert page.evaluate(preview, {"key_json": '{"id": 123}', "key_size": 9}) == '{"id": 123} (decoded from 9 bytes)'
    assert page.evaluate(preview, {"key": "YQ0K", "key_size": 3}) == "a\r\n"
