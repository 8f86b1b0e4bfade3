"""Runs common client libraries under `trialog chaos`, and prints the counts of docs/libraries.md.

Each application also keeps a ledger of its own. The exit code is 1 if a run is inconclusive, if a
ledger contradicts a verdict, or if a known bug is not diagnosed. It needs Go, Java with Maven,
Node.js, and Python 3.10 to 3.12. TRIALOG_BINARY selects a binary; by default one is built.
"""

import argparse
import json
import os
import shlex
import shutil
import subprocess
import sys
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from install import install

ROOT = Path(__file__).resolve().parents[2]
BINARY = Path(os.environ.get("TRIALOG_BINARY", ROOT / "target/release/trialog")).resolve()
FAULT_SECONDS = 40
# A producer gives the record with the id n the key n % KEYS.
KEYS = 8
VERSIONS = {
    "java": "4.4.0",
    "librdkafka": "2.16.2",
    "franz-go": "1.22.3",
    "sarama": "1.62.0",
    "kafka-go": "0.4.51",
    "kafkajs": "2.2.4",
}
# These have no safer settings than their defaults.
SAFE_BY_DEFAULT = [("java", "produce"), ("franz-go", "produce"), ("franz-go", "consume")]
# The entry of a ledger that confirms each kind of finding, where the names differ.
CONFIRMED_BY = {"abandoned": "failed", "rewound": "repeated"}
# The entries that a verdict must not miss.
SILENT_DAMAGE = ["lost", "duplicated", "missing"]

# The ids of all records, and of those with each kind of damage.
Ledger = dict[str, set[int]]


@dataclass(frozen=True)
class Case:
    table: str
    library: str
    version: str
    role: str
    settings: str
    options: str = ""
    # A run must give this cause, and name the library as its first culprit.
    bug: str | None = None
    # The library reports abandoned records as written, which the wire cannot show.
    hides_failures: bool = False

    @property
    def name(self) -> str:
        return f"{self.table}-{self.library}-{self.version}-{self.settings}"


@dataclass
class Result:
    findings: list[dict[str, Any]]
    ledger: Ledger
    problems: list[str]


LOST_RESPONSES = "--faults lost-response"
FAILOVERS = "--faults leader-power-cut"
NO_REBALANCE = "--faults slow-disk --recovery 20s --expect exactly-once"
REWIND = "repeated-after-rewind"
CASES = [
    Case(table, library, version, role, settings, options)
    for table, role, options in [
        ("producers", "produce", ""),
        ("consumers", "consume", "--disrupt kill"),
    ]
    for library, version in VERSIONS.items()
    for settings in ["defaults", "safest"]
    if settings == "defaults" or (library, role) not in SAFE_BY_DEFAULT
] + [
    Case("bugs", "sarama", "1.42.1", "produce", "safest", LOST_RESPONSES, "rebatched-retry"),
    Case("bugs", "sarama", VERSIONS["sarama"], "produce", "safest", LOST_RESPONSES),
    Case("bugs", "kafkajs", "2.2.4", "produce", "batches", FAILOVERS, hides_failures=True),
    Case("bugs", "kafkajs", "2.2.4", "produce", "concurrent", LOST_RESPONSES, "reused-sequence"),
    Case("bugs", "kafkajs", "2.2.4", "produce", "safest", LOST_RESPONSES),
    Case("bugs", "librdkafka", "2.3.0", "consume", "pause-resume", NO_REBALANCE, REWIND),
    Case("bugs", "librdkafka", "2.4.0", "consume", "pause-resume", NO_REBALANCE),
]


def run(case: Case, seed: int, application: list[str], reader: list[str], out: Path) -> Result:
    home = out / "runs" / f"{case.name}-{seed}"
    shutil.rmtree(home, ignore_errors=True)
    home.mkdir(parents=True)
    script = shlex.join([*application, case.role, case.settings])
    if case.role == "produce":
        options = "--topic orders --wait --match value"
        script = f"timeout --foreground 300 {script} {FAULT_SECONDS + 5} >ledger"
        script += f" && {shlex.join(reader)} read-back defaults >stored"
    else:
        options = "--input orders --feed 6 --processed ledger --restart --startup 5m"
        if case.library == "java":
            # On a busy machine, one restart of a JVM can take all the time of the faults.
            options += " --until-covered"
        script = f"exec {script} >>ledger"
    options += f" --json --record-payloads --seed {seed} --duration {FAULT_SECONDS}s {case.options}"
    with open(home / "stderr", "w") as stderr:
        command = [str(BINARY), "chaos", *options.split(), "--", "sh", "-c", script]
        done = subprocess.run(
            command, cwd=home, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=stderr
        )
    try:
        verdict = json.loads(done.stdout)
        ledger = audit_producer(home) if case.role == "produce" else audit_consumer(home)
    except (ValueError, FileNotFoundError) as error:
        return Result([], {}, [f"{home}: the run did not complete: {error}"])
    print(f"{home.name}: {verdict['verdict']}", file=sys.stderr)
    problems = contradictions(case, verdict["findings"], ledger)
    if verdict["verdict"] == "inconclusive":
        # A rewind takes no fault, so these cases avoid the faults that exercise a rule.
        excused = ("no fault exercised",) if case.options == NO_REBALANCE else ()
        problems += [reason for reason in verdict["lacking"] if not reason.startswith(excused)]
    return Result(verdict["findings"], ledger, [f"{home}: {problem}" for problem in problems])


def audit_producer(home: Path) -> Ledger:
    """Compares the library's result of each send with what a consumer has read back."""
    lines = [line.split() for line in (home / "ledger").read_text().splitlines()]
    succeeded = {int(line[0]) for line in lines if line[1] == "ok"}
    stored = [int(line) for line in (home / "stored").read_text().split()]
    highest = [0] * KEYS
    reordered = set()
    for number in dict.fromkeys(stored):
        if number < highest[number % KEYS]:
            reordered.add(number)
        highest[number % KEYS] = max(number, highest[number % KEYS])
    records = {int(line[0]) for line in lines}
    return {
        "records": records,
        "lost": succeeded - set(stored),
        "duplicated": repeated(stored),
        "reordered": reordered,
        "failed": records - succeeded,
    }


def audit_consumer(home: Path) -> Ledger:
    """The input's ids count from 1, so a gap is a missing record."""
    processed = [int(line) for line in (home / "ledger").read_text().split()]
    records = set(range(1, max(processed) + 1))
    missing = records - set(processed)
    return {"records": records, "missing": missing, "repeated": repeated(processed)}


def repeated(ids: list[int]) -> set[int]:
    return {number for number, count in Counter(ids).items() if count > 1}


def contradictions(case: Case, findings: list[dict[str, Any]], ledger: Ledger) -> list[str]:
    kinds = {finding["kind"] for finding in findings}
    abandoned = {int(n) for f in findings if f["kind"] == "abandoned" for n in f["ids"]}
    if case.hides_failures and ledger["lost"] & abandoned:
        kinds.add("lost")
    # A consumer that falls behind for ever has gaps, but may yet fill them.
    missed = [
        kind
        for kind in SILENT_DAMAGE
        if ledger.get(kind) and kind not in kinds and case.bug != REWIND
    ]
    problems = [f"only the ledger has {kind} records" for kind in missed]
    for finding in findings:
        cause, kind = finding["cause"], finding["kind"]
        ids = set(map(int, finding["ids"]))
        confirmed = ledger.get(CONFIRMED_BY.get(kind, kind), set())
        if kind == "missing":
            confirmed = confirmed | (ids - ledger["records"])
        # Single ids may differ: the wire does not show whether a client has read a response.
        if finding["culprits"][0] == "library" and 2 * len(ids & confirmed) <= len(ids):
            problems.append(f"the ledger does not confirm {cause} for {sorted(ids - confirmed)}")
        if not (finding["library"] or "").startswith(case.library):
            problems.append(f"{cause} names the library {finding['library']}")
    return problems


def row(case: Case, results: list[Result]) -> str:
    ledger = Counter(kind for result in results for kind, ids in result.ledger.items() for _ in ids)
    records = ledger.pop("records", 0)
    causes = Counter[str]()
    for finding in (finding for result in results for finding in result.findings):
        causes[f"`{finding['cause']}` ({' or '.join(finding['culprits'])})"] += finding["count"]
    damage, found = (
        ", ".join(f"{count} {name}" for name, count in counts.items()) or "none"
        for counts in (ledger, causes)
    )
    return f"| {case.library} {case.version} | {case.settings} | {records} | {damage} | {found} |"


def report(results: dict[Case, list[Result]]) -> list[str]:
    """Prints the tables, and returns the problems."""
    problems = []
    table = None
    for case, runs in results.items():
        if case.table != table:
            table = case.table
            print(f"\n## {table.capitalize()}\n")
            print("| Library | Settings | Records | Damage in the ledger | Findings (culprit) |")
            print("|---|---|---|---|---|")
        print(row(case, runs))
        problems += [problem for result in runs for problem in result.problems]
        diagnoses = [(f["cause"], f["culprits"][0]) for result in runs for f in result.findings]
        if case.bug and (case.bug, "library") not in diagnoses:
            problems.append(f"{case.name}: no run blamed the library for {case.bug}")
        if case.hides_failures and not any(result.ledger.get("lost") for result in runs):
            problems.append(f"{case.name}: no ledger has a lost record")
    return problems


def main() -> None:
    parser = argparse.ArgumentParser(prog="tests/chore libraries", description=__doc__)
    parser.add_argument("filters", nargs="*", help="parts of case names, such as bugs or sarama")
    parser.add_argument("--seeds", type=int, default=2, help="run the seeds from 1 to this (2)")
    parser.add_argument("--jobs", type=int, default=6, help="runs at once; they mostly wait (6)")
    parser.add_argument("--out", type=Path, default=ROOT / ".cache/libraries", help="for all files")
    args = parser.parse_args()
    cases = [case for case in CASES if any(part in case.name for part in args.filters or [""])]
    if not cases:
        parser.error(f"the cases are {', '.join(case.name for case in CASES)}")
    if min(args.seeds, args.jobs) < 1:
        parser.error("--seeds and --jobs must be at least 1")
    out = args.out.resolve()
    try:
        if "TRIALOG_BINARY" not in os.environ:
            subprocess.run(["cargo", "build", "--release", "-p", "trialog"], cwd=ROOT, check=True)
        reader = install("librdkafka", VERSIONS["librdkafka"], out)
        releases = sorted({(case.library, case.version) for case in cases})
        commands = {release: install(*release, out) for release in releases}
    except (FileNotFoundError, subprocess.CalledProcessError) as error:
        sys.exit(f"cannot build the applications: {error}")
    pool = ThreadPoolExecutor(args.jobs)
    try:
        futures = {
            case: [
                pool.submit(run, case, seed, commands[case.library, case.version], reader, out)
                for seed in range(1, args.seeds + 1)
            ]
            for case in cases
        }
        results = {case: [future.result() for future in runs] for case, runs in futures.items()}
    finally:
        pool.shutdown(cancel_futures=True)
    sys.exit("\n".join(report(results)) or None)


if __name__ == "__main__":
    main()
