"""Finds and shrinks the mistake of each example in sim/examples/chaos/dependencies.

It then replays the shrunk plan ten times. The corrected example must pass three replays and three
other seeds. The outputs and the plans are kept in target/dependencies. It needs a JDK and Maven.
TRIALOG_BINARY selects a binary; by default a release binary is built.
"""

import argparse
import json
import shutil
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[2]
EXAMPLES = ["charges", "invoices", "ledger", "warehouse", "archive", "shipments"]
ROW = "{:10} {:>4} {:32} {:>7} {:>7} {:>9} {:>10} {:>11} {:>8}  {}".format

type Result = dict[str, Any]


@dataclass
class Example:
    name: str
    jobs: int

    @property
    def home(self) -> Path:
        return ROOT / "target/dependencies" / self.name

    def run(self, label: str, variant: str, *options: str) -> list[Result]:
        """Returns the objects of --json, and keeps all output in files named after `label`."""
        script = ROOT / "sim/examples/chaos/dependencies/run"
        # An isolated run copies the files of its working folder, so the logs are outside it.
        folder = self.home / "work"
        folder.mkdir(parents=True, exist_ok=True)
        out = self.home / f"{label}.jsonl"
        with out.open("w") as stdout, out.with_suffix(".log").open("w") as stderr:
            subprocess.run(
                [script, self.name, variant, "--json", "--jobs", str(self.jobs), *options],
                cwd=folder,
                stdin=subprocess.DEVNULL,
                stdout=stdout,
                stderr=stderr,
            )
        return [json.loads(line) for line in out.read_text().splitlines()]

    def seeds(self, first: int, count: int) -> list[str]:
        """The seed names a run's state in the shared services, so each example has its own."""
        first += 100 * EXAMPLES.index(self.name)
        return [str(seed) for seed in range(first, first + count)]

    def run_seeds(self, label: str, variant: str, seeds: list[str], *options: str) -> list[Result]:
        return self.run(label, variant, "--seeds", f"{seeds[0]}..{seeds[-1]}", *options)

    def measure(self) -> bool:
        """Prints the example's row. Returns whether its mistake, and only that, was found."""
        shutil.rmtree(self.home, ignore_errors=True)
        duration = "--duration", "20s"
        for seed in self.seeds(1, 8):
            search = self.run(f"seed-{seed}", "faulty", "--seed", seed, "--shrink", *duration)
            if search and (shrunk := search[-1].get("shrunk")) and shrunk["plan"]:
                break
        else:
            print(f"{self.name} has no shrunk plan; see {self.home}", flush=True)
            return False

        plan = "--plan", shrunk["plan"]
        faulty = self.run_seeds("faulty-plan", "faulty", self.seeds(11, 10), *plan)
        fixed = self.run_seeds("fixed-plan", "fixed", self.seeds(21, 3), *plan)
        fresh = self.run_seeds("fixed-seeds", "fixed", self.seeds(31, 3), *duration)

        kind = shrunk["kind"]
        reproductions = sum(bool(causes(result, kind)) for result in faulty)
        original = self.home / "work" / Path(shrunk["plan"]).with_name("plan.json")
        runs = faulty + fixed + fresh
        row = ROW(
            self.name,
            seed,
            f"{kind}: {', '.join(causes(search[0], kind))}",
            f"{len(json.loads(original.read_text())['faults'])} > {len(shrunk['faults'])}",
            shrunk["wall_ms"] // 1000,
            f"{reproductions} of {len(faulty)}",
            f"{passes(fixed)} of {len(fixed)}",
            f"{passes(fresh)} of {len(fresh)}",
            f"{sum(bool(result['starved_ms']) for result in runs)} of {len(runs)}",
            "; ".join(shrunk["faults"]),
        )
        print(row, flush=True)
        return reproductions > 0 and passes(fixed) == passes(fresh) == 3


def causes(result: Result, kind: str) -> list[str]:
    return sorted({finding["cause"] for finding in result["findings"] if finding["kind"] == kind})


def passes(results: list[Result]) -> int:
    return sum(result["verdict"] == "passed" for result in results)


def main() -> None:
    parser = argparse.ArgumentParser(prog="tests/chore dependencies", description=__doc__)
    parser.add_argument("examples", nargs="*", choices=EXAMPLES, help="default: all")
    parser.add_argument("--at-once", type=int, default=1, help="examples at a time (default: 1)")
    parser.add_argument("--jobs", type=int, default=4, help="runs of each at a time (default: 4)")
    args = parser.parse_args()
    examples = [Example(name, args.jobs) for name in args.examples or EXAMPLES]
    titles = "seed", "finding", "faults", "wall s", "replays", "fixed plan", "fixed seeds"
    print(ROW("example", *titles, "starved", "plan"), flush=True)
    with ThreadPoolExecutor(args.at_once) as pool:
        if not all(list(pool.map(Example.measure, examples))):
            sys.exit("an example has no plan that reproduces, or its corrected form did not pass")


if __name__ == "__main__":
    main()
