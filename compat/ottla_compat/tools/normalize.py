"""Normalizes tool output by masking the values that differ between runs or machines."""

import json
import re

RANDOM_GROUP = re.compile(r"(console-consumer|perf-consumer|test-group)-\d+")
MASKS = [
    # Some tools catch and print the exception with which `ToolDriver` intercepts their exit.
    (re.compile(r"^exit\nToolDriver\$ExitRequested: exit$", re.M), ""),
    (re.compile(r"^\[\d{4}-\d\d-\d\d [^]]*\] (WARN|INFO) .*$", re.M), ""),
    (re.compile(r"^\[\d{4}-\d\d-\d\d [^]]*\] ERROR ", re.M), "ERROR "),
    (re.compile(r"\s\([a-z][\w.]+\.[A-Z]\w+\)$", re.M), ""),
    (re.compile(r"^\s+at [\w.$/<>]+\(.*\)$", re.M), ""),
    (re.compile(r"^\s+\.\.\. \d+ more$", re.M), ""),
    (RANDOM_GROUP, r"<\1>"),
    (
        re.compile(
            r"\b(consumer|producer|adminclient)-[\w.-]*?\d+(-[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12})?"
        ),
        r"<\1>",
    ),
    # One ID in thirty has no digit, and can only be recognized by its context.
    (
        re.compile(
            r'(TopicId: |Cluster ID: |ClusterId: +|"directoryId": "|^\d+ +\t)[\w-]{22}(?![\w-])', re.M
        ),
        r"\1<id>",
    ),
    (re.compile(r"\bA{22}\b"), "<id>"),
    (re.compile(r"(?<![\w.$-])(?=[A-Za-z_-]*\d)[A-Za-z0-9_-]{22}(?![\w-])"), "<id>"),
    (re.compile(r"\b1[789]\d{11}\b"), "<time>"),
    (re.compile(r"\b20\d\d-\d\d-\d\d[ T]\d\d:\d\d:\d\d[:.,]\d+Z?"), "<time>"),
    (re.compile(r"\b\d+ ms ago"), "<some time> ago"),
    (re.compile(r"TimeoutException: (Timed out waiting|Call\().*"), "TimeoutException: <too late>"),
    (re.compile(r"(__consumer_offsets:\d+):\d+"), r"\1:<n>"),
    (re.compile(r"^(LeaderEpoch|HighWatermark|MaxFollowerLagTimeMs):(\s+)\d+", re.M), r"\1:\2<n>"),
    (re.compile(r"^(\d+ +\t<id>\t)\d+ +\t", re.M), r"\1<n>\t"),
    (re.compile(r"\bEpoch: \d+$", re.M), "Epoch: <n>"),
    # Ottla supports the levels of Kafka 4.4.
    (re.compile(r"((?:metadata|share)\.version .*SupportedMaxVersion:) .*?(?= Finalized)"), r"\1 <max>"),
    (re.compile(r"(only supports versions 7)-\d+"), r"\1-<max>"),
]
# The topic configs that Kafka 4.3 lacks: those of Ottla, and those of Kafka 4.4.
OTTLA_ONLY_CONFIG = re.compile(
    r"^  (ack\.durability|(ottla|confluent)\.[a-z.]+|errors\.deadletterqueue\.[a-z.]+"
    r"|max\.decompressed\.message\.bytes|remote\.copy\.lag\.(bytes|ms))=.*\n?",
    re.M,
)
TOPIC_CONFIGS = re.compile(r"(?<=\tConfigs: ).*$", re.M)
NUMBER = re.compile(r"\d+(\.\d+)?")


def comparable(outcome, view, replacements):
    """Returns the normalized exit code, standard output (filtered by `view`) and standard error."""
    parts = [f"exit {outcome['exit']}" + (" (time is up)" if outcome["timed_out"] else "")]
    for stream in ("stdout", "stderr"):
        output = outcome[stream]
        for old, new in replacements:
            # A port is not replaced inside a longer number, such as a timestamp.
            before = r"(?<!\d)" if old[0].isdigit() else ""
            output = re.sub(rf"{before}{re.escape(old)}(?!\d)", new, output)
        if stream == "stdout":
            output = "\n".join(VIEWS[view](output.splitlines()))
        for pattern, new in MASKS:
            output = pattern.sub(new, output)
        output = TOPIC_CONFIGS.sub(in_order, OTTLA_ONLY_CONFIG.sub("", output))
        kept = [line.rstrip() for line in output.splitlines() if line.strip()]
        if view == "kept":
            # The total includes the records of groups with random names.
            kept = [line for line in kept if not line.startswith("Processed a total of")]
        if view == "sorted":
            kept.sort()
        parts += [f"{stream}:", *kept] if kept else []
    return "\n".join(parts) + "\n"


def in_order(configs):
    """Sorts a topic's configs, which the tool prints in hash order."""
    return ",".join(sorted(re.split(r",(?=[a-z.]+=)", configs[0])))


def perf(lines):
    """Keeps record counts, masks measurements, and drops the periodic progress lines."""
    kept = []
    for line in lines:
        if "records/sec" in line and "99th" not in line:
            continue
        counted = re.match(r"\d+ records sent", line)
        start = counted.end() if counted else 0
        line = line[:start] + NUMBER.sub("<n>", line[start:])
        # The number of repeated lines depends on the speed.
        if not kept or kept[-1] != line:
            kept.append(line)
    return kept


def events(lines):
    """Returns the events of a verifiable client, without timestamps, order and batching."""
    kept, counts, committed = [], {}, {}
    for line in lines:
        try:
            event = json.loads(line)
        except ValueError:
            kept.append(line)
            continue
        for field in ("timestamp", "avg_throughput", "target_throughput", "timeElapsed"):
            event.pop(field, None)
        name = event.get("name")
        if name == "records_consumed":
            for part in event["partitions"]:
                key = f"{name} {part['topic']}-{part['partition']}"
                counts[key] = counts.get(key, 0) + part["count"]
        elif name == "offsets_committed":
            for part in event["offsets"]:
                committed[f"{part['topic']}-{part['partition']}"] = part["offset"]
        else:
            kept.append(json.dumps(event, sort_keys=True))
    kept += [f"{name}: {count}" for name, count in counts.items()]
    kept += [f"committed at last {partition}: {offset}" for partition, offset in committed.items()]
    return sorted(kept)


def kept(lines):
    """Returns the last coordinator record of each key, ignoring groups with random names."""
    text, at, found = "".join(lines), 0, {}
    while at < len(text):
        record, at = json.JSONDecoder().raw_decode(text, at)
        if RANDOM_GROUP.match(record["key"]["data"].get("group", "")):
            continue
        for field in {"topicId", "producerId", "previousProducerId"} & record["value"]["data"].keys():
            record["value"]["data"][field] = "<id>"
        found[json.dumps(record["key"])] = json.dumps(record["value"], indent=1)
    return [line for key in sorted(found) for line in (key, *found[key].splitlines())]


def apis(lines):
    """Returns one line per API, with its minimum version and the highest version that the tool can use."""
    found = re.findall(
        r"^\s*(\w+)\((\d+)\): (\d+)(?: to (\d+))?(?: \[usable: (\d+)\])?", "\n".join(lines), re.M
    )
    # The tool of Kafka 4.3 has no names for the APIs that Kafka 4.4 added.
    found = [api for api in found if api[0] != "UNKNOWN"]
    return sorted(f"{name}({key}): from {low}, usable {usable}" for name, key, low, _, usable in found)


def log_dirs(lines):
    """Sorts the partitions, drops internal topics, and masks sizes."""
    kept = []
    for line in lines:
        if line.startswith("{"):
            response = json.loads(line)
            for broker in response["brokers"]:
                for log_dir in broker["logDirs"]:
                    mine = [p for p in log_dir["partitions"] if not p["partition"].startswith("__")]
                    log_dir["partitions"] = sorted(mine, key=lambda p: p["partition"])
                    for partition in mine:
                        partition["size"] = "some" if partition["size"] else "none"
                    for field in ("totalBytes", "usableBytes"):
                        if field in log_dir:
                            log_dir[field] = "<n>"
            line = json.dumps(response, indent=1)
        kept += line.splitlines()
    return kept


VIEWS = {
    "text": list,
    "sorted": list,
    "perf": perf,
    "events": events,
    "apis": apis,
    "log-dirs": log_dirs,
    "kept": kept,
}
