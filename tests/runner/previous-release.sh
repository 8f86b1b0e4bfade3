# Builds the release that the upgrade and rollback tests use, from the git history. That commit never
# changes, so all clones of a user share the binary.

previous_commit=b31994d2
previous_binary=${XDG_CACHE_HOME:-${HOME:-$PWD}/.cache}/trialog/trialog-$previous_commit

has_previous_release() { [ -n "${TRIALOG_PREVIOUS_BINARY:-}" ] || [ -x "$previous_binary" ]; }

install_previous() {
  ln -sf "$previous_binary" .cache/trialog-0.5.0
  has_previous_release || git cat-file -e $previous_commit ||
    missing[previous]="commit $previous_commit is not in this clone: fetch the full history, or set TRIALOG_PREVIOUS_BINARY"
}

start_previous_release() {
  has_previous_release || [ -n "${missing[previous]:-}" ] || start_job previous build_previous_release
}

# Starts from a copy of the dependencies that the main build has compiled, and does not optimize.
build_previous_release() (
  local source
  source=$(mktemp -d) || return
  trap "rm -rf '$source'" EXIT
  git archive $previous_commit | tar -x -C "$source" || return
  # The POSIX format keeps the fractions of a second in the modification times, which Cargo compares.
  tar -c --format=posix --exclude='*trialog*' target/debug/{.fingerprint,build,deps} | tar -x -C "$source"
  unset RUSTC_WRAPPER
  (cd "$source" && CARGO_TARGET_DIR=target CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_OPT_LEVEL=0 nice -n 19 cargo build "${workspace[@]}" --bin trialog) &&
    install -D "$source/target/debug/trialog" "$previous_binary.$$" && mv "$previous_binary.$$" "$previous_binary"
)
