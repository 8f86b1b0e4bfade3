# Runs commands as stages or background jobs, shows their progress, and counts their tests.

logs=target/test-logs
passed=0 failed=0 skipped=0
declare -A job_ids=()

# stage NAME COMMAND…: runs it with its output in a log. Counts its tests, or else itself as one.
stage() {
  local name=$1 log=$logs/$1.log from=$SECONDS progress code ok bad why=""
  shift
  show_progress "$name" "$log" &
  progress=$!
  "$@" >"$log" 2>&1 </dev/null
  code=$?
  # A subshell that has only just started can miss SIGTERM.
  { kill -KILL $progress; wait $progress; } 2>/dev/null

  read -r ok bad < <(count_results "$log")
  if [ "$ok" = none ]; then ok=$((code == 0)); fi
  if [ "$ok" = 0 ] && [ $code = 0 ]; then why="; it ran no test" code=1; fi
  if [ $code != 0 ] && [ "$bad" = 0 ]; then bad=1; fi
  passed=$((passed + ok)) failed=$((failed + bad))

  local result="ok, $ok"
  [ "$bad" = 0 ] || result="FAILED, $bad of $((ok + bad))$why"
  print_status "$name" $((SECONDS - from)) "$result"
  # A test that finds a feature of the system missing reports that itself.
  grep -a '^SKIPPED: ' "$log" && skipped=$((skipped + 1))
  grep -a '^RETRIED: ' "$log"
  [ "$bad" = 0 ] || { report_failure "$log"; return 1; }
}

# skip WHAT REASON
skip() {
  skipped=$((skipped + 1))
  echo "SKIPPED: $1, because $2"
}

# start_job NAME COMMAND…: runs it in the background.
start_job() {
  "${@:2}" >"$logs/$1.job" 2>&1 </dev/null &
  job_ids[$1]=$!
}

# join_job NAME: if the job was started, waits for it as a stage.
join_job() {
  [ -z "${job_ids[$1]:-}" ] || stage "$1" wait_for_job "$1"
}

# Passes on the output of another run, and adds its closing line to the totals of this one.
add_totals() {
  local line
  while IFS= read -r line; do
    if [[ $line =~ ^([0-9]+)\ passed,\ ([0-9]+)\ failed$ ]]; then
      passed=$((passed + BASH_REMATCH[1])) failed=$((failed + BASH_REMATCH[2]))
    else
      printf '%s\n' "$line"
    fi
  done
}

finish() {
  cat "$logs/failures"
  echo "It took $SECONDS s. The logs in $logs give each test's duration."
  if [ $skipped -gt 0 ] && [ "${CI:-}" = true ]; then
    echo "FAILED: $skipped skips, and CI allows none"
    failed=$((failed + skipped))
  elif [ $skipped -gt 0 ]; then
    echo "Some tests were skipped: see SKIPPED above."
  fi
  echo "$passed passed, $failed failed"
  [ $failed = 0 ] && [ $passed -gt 0 ]
}

wait_for_job() {
  wait "${job_ids[$1]}"
  local code=$?
  cat "$logs/$1.job" && rm "$logs/$1.job"
  return $code
}

print_status() { printf '%-12s %4d s  %s\n' "$@"; }

# show_progress NAME LOG: prints a line twice a minute, while the script lives.
show_progress() {
  local from=$SECONDS log=$2
  [ -z "${job_ids[$1]:-}" ] || log=$logs/$1.job
  while sleep 30 >/dev/null 2>&1 && kill -0 $$ 2>/dev/null; do
    print_status "$1" $((SECONDS - from)) "... $(awk '
      /^ +Compiling / { status = "compiling " $2 }
      /^running [0-9]+ test/ { total += $2 }
      /^test .* \.\.\. (ok|FAILED)/ { status = ++ended " of " total " tests: " $2 }
      END { print (status ? substr(status, 1, 76) : "running") }' "$log")"
  done
}

# count_results LOG: prints the numbers of passed and failed tests, or "none 0".
count_results() {
  awk '/^test result: / {
      seen = 1
      for (i = 2; i <= NF; i++) {
        if ($i ~ /^passed/) ok += $(i - 1)
        if ($i ~ /^(failed|ignored)/) bad += $(i - 1)
      }
    }
    END { print (seen ? ok + 0 : "none"), bad + 0 }' "$1"
}

# Keeps the start and the end of each panic's message: its middle is usually a tool's output.
report_failure() {
  awk '/^failures:/ { failed = 1 }
    failed && /^thread .* panicked/ { n = 0; open = 1 }
    open && /^(stack backtrace:|note: run with|---- )/ {
      for (i = 1; i <= n; i++) if (i <= 8 || i > n - 12) print line[i]
      open = 0
    }
    open && NF && !/^\tat / { line[++n] = substr($0, 1, 240) }' "$1" |
    head -n 100 | grep . >>"$logs/failures" || tail -n 40 "$1" | cut -c -400
  grep -aE '^(error|warning|test .* (FAILED|ignored))' "$1" | head -n 20
}
