# The Cargo commands of tests/run and tests/chore. All but test_shell reuse a plain `cargo build`.

export RUSTC_WRAPPER=$PWD/tests/runner/rustc-wrapper

# Always the whole workspace, narrowed by target: other packages would mean other features.
workspace=(--locked --workspace --features trialog-tests/librdkafka)

# The test harness prints each test's duration only with an unstable option. The runner unlocks it
# for the harness, and not for the compiler.
cargo_test=(cargo test --no-fail-fast --config 'target."cfg(all())".runner=["env","RUSTC_BOOTSTRAP=1"]')
timed=(-Zunstable-options --report-time)

build_binary() { cargo build "${workspace[@]}" --bin trialog; }

# test_packages [ARGUMENT…]: every test target of the workspace but the suite.
test_packages() {
  local targets
  mapfile -t targets < <(cargo metadata --locked --no-deps --format-version 1 |
    grep -o '"kind":\["test"\][^}]*' | sed 's/.*"name":"\([^"]*\)".*/\1/')
  [ ${#targets[@]} -gt 0 ] || { echo "error: cargo metadata lists no test target" >&2; return 1; }
  local target options=(--lib --bins)
  for target in "${targets[@]}"; do [ "$target" = suite ] || options+=(--test "$target"); done
  "${cargo_test[@]}" "${workspace[@]}" "${options[@]}" -- "${timed[@]}" "$@"
}

# test_package PACKAGE [ARGUMENT…]: its unit tests. The default members only select the features.
test_package() {
  local target=--lib
  [ "$1" != trialog ] || target=--bins
  "${cargo_test[@]}" --locked -p trialog -p trialog-features -p "$1" $target -- "${timed[@]}" "${@:2}"
}

# test_suite [ARGUMENT…]: the integration tests. Most of them wait for other processes, so more of
# them run at once than there are cores.
test_suite() {
  RUST_TEST_THREADS=${RUST_TEST_THREADS:-$(($(nproc) + 1))} \
    "${cargo_test[@]}" "${workspace[@]}" --test suite -- "${timed[@]}" "$@"
}

# The command without the simulator, as the quick start builds it. A test build lints that code, and
# does not replace the binary that other tests use.
test_minimal() { "${cargo_test[@]}" --locked --no-default-features --bin trialog -- without_the_simulator; }

# The shell simulation: net's own tokio code under madsim, in a target directory of its own.
shell_options=(
  --locked --config 'build.rustflags=["--cfg","madsim"]' --config profile.dev.opt-level=0
  --target-dir target/madsim -p trialog-tests --test shell
)
test_shell() { cargo test "${shell_options[@]}" "$@"; }

# binary_features [OPTION…]: the binary's dependencies, with the features that these options select.
binary_features() {
  cargo tree --prefix none --format '{p} {f}' "$@" | sed -n '/^trialog v/,/^$/p'
}

# If the tests enabled more features than `cargo build`, they would compile everything again. The
# same holds for the quick start's build, in which only the command itself may differ.
check_features() {
  local plain tested
  plain=$(binary_features --locked --edges no-dev) && [ -n "$plain" ] || return
  plain+=$'\n'$(binary_features --locked --edges no-dev --no-default-features | tail -n +2) || return
  tested=$(binary_features "${workspace[@]}") || return
  ! grep -vxF "${tested// (\*)/}" <<<"${plain// (\*)/}" && return
  echo "error: the tests enable more features of these crates: add them to tests/features/Cargo.toml"
  return 1
}
