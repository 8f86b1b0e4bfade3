# The groups of tests, and the order in which tests/run and .ci/run prepare and run them.

. tests/runner/cargo.sh
. tests/runner/stages.sh
. tests/runner/tools.sh
. tests/runner/previous-release.sh

# Each module of tests/tests/suite.rs is a group. CI runs a new one without any change here.
suite_groups=()
for module in tests/tests/*/mod.rs; do suite_groups+=("$(basename "${module%/*}")"); done

quick_groups=(build unit repository codec simulation nodes commands)
default_groups=("${quick_groups[@]}" manual clients)
ci_groups=(build unit "${suite_groups[@]}" sample packaging site minimal shell testkit)
full_groups=(upstream tokio sweep mutants)
# These run late, when the previous release has been built.
fault_groups=(clusters migrations storage tiered)

# The unit tests that --quick leaves out.
slow_tests=(a_large_session_is_served metadata_of_many_named_partitions a_waiting_fetch_gathers_no_more)

# The tests that depend on the driver of the disks, or on the number of network threads and fetchers.
driver_tests=(
  nodes::kill:: clients::{compaction::,rdkafka::produces}
  storage::power::{acknowledged_records,every_sync,a_format} storage::{power_ext4,disk_full,stalled_disk}::
  storage::damage::a_damaged_journal
  clusters::cluster::{repair::,log_dirs::replicas_move}
  clusters::{replication::clients_lose_nothing,security::librdkafka}
)

# What the caller has chosen.
groups=() mode=default seeds="" starts=""

# prepare RUN: starts the jobs that use the CPU time which the main build leaves idle. RUN names the
# logs that both parts of CI write.
prepare() {
  run=$1
  export CARGO_TERM_COLOR=never RUST_BACKTRACE=1
  mkdir -p "$logs" .cache && : >"$logs/failures" || exit
  stage compilers install_compilers || { printf '%s\n' "${missing[@]}"; exit 1; }
  start_job "$run-tools" install_tools "$logs/$run-missing"
  if [ "$mode" = all ] || selected sweep mutants; then
    start_job release cargo build --locked --release -p trialog
  fi
  if selected shell; then
    start_job madsim deny_warnings nice -n 19 cargo test "${shell_options[@]}" --no-run
  fi
}

build() {
  if selected build; then
    stage_with rustfmt format cargo fmt --all --check
    [ -z "${missing[clippy]:-}" ] || skip "the lints" "${missing[clippy]}"
    stage build deny_warnings cargo build "${workspace[@]}" --all-targets
    stage features check_features
  else
    stage binary build_binary
  fi
  join_job release
  release_binary=${TRIALOG_BINARY:-$PWD/target/release/trialog}
  [ "$mode" != all ] || export TRIALOG_BINARY=$release_binary
}

run_groups() {
  local group early=() late=()
  for group in "${suite_groups[@]}"; do
    selected "$group" || continue
    if contains "$group" "${fault_groups[@]}"; then late+=("$group::"); else early+=("$group::"); fi
  done
  join_job "$run-tools" && . "$logs/$run-missing"
  if selected migrations; then start_previous_release; fi
  if selected "${suite_groups[@]}" tokio; then stage list test_suite --list; fi

  if selected unit; then run_unit_tests; fi
  run_suite "$run-suite" "${early[@]}"
  if selected sample && ! selected upstream; then stage_with upstream sample tests/upstream/run --sample; fi

  join_job previous
  if selected testkit; then start_testkit; fi
  run_suite faults "${late[@]}"
  if selected packaging; then stage_with packaging packaging tests/packages/run; fi
  if selected minimal; then stage minimal deny_warnings test_minimal; fi
  if selected site; then stage_with site site tests/chore site; fi
  if selected upstream; then stage_with upstream upstream tests/upstream/run --all; fi
  if selected tokio; then run_driver_tests; fi
  join_job madsim
  if selected shell; then stage shell test_shell; fi
  join_job testkit
  if selected sweep; then TRIALOG_SWEEP_SEEDS=${seeds:-420} simulate sweep seeds_violate_no_invariant; fi
  if selected mutants; then TRIALOG_MUTANT_STARTS=${starts:-1} simulate mutants mutants_are_found_and_replayed; fi
}

run_unit_tests() {
  if [ "$mode" = quick ]; then
    stage unit test_packages "${slow_tests[@]/#/--skip=}"
  else
    stage unit test_packages
    stage doctests cargo test --no-fail-fast "${workspace[@]}" --doc
  fi
}

# run_suite STAGE PREFIX…: runs the tests whose names begin so, except those that lack a tool.
# Groups share a stage, so that no core idles while the last test of each one ends.
run_suite() {
  local name=$1 test tool tests=()
  shift
  for test in $(suite_tests "$@"); do
    tool=$(missing_tool_of "$test")
    if [ -n "$tool" ]; then skip "$test" "${missing[$tool]}"; else tests+=("$test"); fi
  done
  [ ${#tests[@]} = 0 ] || stage "$name" test_suite --show-output --exact "${tests[@]}"
}

# suite_tests PREFIX…: the harness's own filters would also match in the middle of a name.
suite_tests() {
  local prefix
  for prefix in "$@"; do sed -n "s/^\($prefix.*\): test$/\1/p" "$logs/list.log"; done | sort -u
}

run_driver_tests() {
  local tests
  # With the end of the name, since the excluded tests extend the names of others.
  mapfile -t tests < <(suite_tests "${driver_tests[@]}" | grep -v with_the_second_driver | sed 's/$/\\>/')
  TRIALOG_TESTS=small TRIALOG_IO=tokio TRIALOG_JOURNAL=other KAFKA_NUM_NETWORK_THREADS=3 KAFKA_NUM_REPLICA_FETCHERS=3 \
    run_suite tokio "${tests[@]}"
}

start_testkit() {
  if [ -e .git ]; then
    start_job testkit nice -n 19 tests/runner/testkit
  else
    skip testkit "it builds the last commit, and this is not a git clone"
  fi
}

# simulate STAGE TEST: runs one test of searches/seeds.rs on the release binary.
simulate() {
  TRIALOG_BINARY=$release_binary stage "$1" test_suite --show-output --exact "searches::seeds::$2"
}

# stage_with TOOL NAME COMMAND…: a stage that is skipped without the tool.
stage_with() {
  if [ -n "${missing[$1]:-}" ]; then skip "$2" "${missing[$1]}"; else stage "${@:2}"; fi
}

# deny_warnings COMMAND…: fails if the compiler warns. Unlike `-D warnings`, it causes no rebuild.
deny_warnings() {
  "$@" 2>&1 | (
    code=0
    while IFS= read -r line; do
      printf '%s\n' "$line"
      [[ $line != "warning: "*" generated "*" warning"* ]] || code=1
    done
    exit $code
  )
}

# selected GROUP…: true if one of these groups runs.
selected() {
  local group
  for group in "$@"; do contains "$group" "${groups[@]}" && return; done
  return 1
}

# contains WORD LIST…
contains() {
  local word
  for word in "${@:2}"; do [ "$word" = "$1" ] && return; done
  return 1
}
