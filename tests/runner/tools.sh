# The tools beside Rust. A test names those that it needs: `#[ignore = "needs kafka, kcat"]`.
# The function install_TOOL installs one, or gives the reason in missing[TOOL]. Debian packages are
# installed only as root. Everything else goes into .cache.

declare -A missing=()
for tool in deny go nextest site; do PATH=$PATH:$PWD/.cache/$tool/bin; done

# Prints a line for each need of each integration test: the test's name, and the tool.
declared_needs() {
  find tests/tests -name '*.rs' -exec awk '
    /^#\[ignore = "needs / { split($0, parts, /needs |"\]/); count = split(parts[2], tools, ", ") }
    count && /^fn / {
      module = substr(FILENAME, length("tests/tests/") + 1)
      sub(/(\/mod)?\.rs$/, "", module)
      gsub("/", "::", module)
      for (i = 1; i <= count; i++) print module "::" substr($2, 1, index($2, "(") - 1), tools[i]
      count = 0
    }' {} +
}

# install_tools TOOL…
install_tools() {
  local tool
  {
    flock 9
    # A service that a package starts must not inherit the lock.
    for tool in "$@"; do "install_$tool" 9>&-; done
  } 9>.cache/install.lock
}

install_compilers() {
  command -v cargo || { missing[cargo]="cargo is missing: install Rust 1.100 or newer, then run this again"; return 1; }
  install_clippy
  command -v gcc && command -v g++ && command -v make || debian gcc build-essential
  command -v pkg-config || debian pkg-config pkg-config
  [ -z "${missing[gcc]:-}" ]
}

install_kafka() {
  local jars=.cache/kafka-4.4.0/jars
  command -v java && command -v javac && command -v mvn || debian kafka default-jdk-headless maven
  [ -z "${missing[kafka]:-}" ] || return
  javac --release 25 -version || { missing[kafka]="the tests need Java 25 or newer"; return; }
  [ ! -f $jars/.complete ] || [ tests/kafka/pom.xml -nt $jars/.complete ] || return
  rm -rf $jars
  mvn -q -B -f tests/kafka/pom.xml org.apache.maven.plugins:maven-dependency-plugin:3.8.1:copy-dependencies -DoutputDirectory="$PWD/$jars" &&
    touch $jars/.complete || missing[kafka]="Apache Kafka's jars did not come from Maven: tests/kafka/pom.xml names them"
}

install_upstream() {
  command -v java && command -v javac && command -v mvn || debian upstream default-jdk-headless maven
  command -v ip && command -v openssl || debian upstream iproute2 openssl
  [ -z "${missing[upstream]:-}" ] || return
  tests/upstream/run --install ||
    missing[upstream]="Kafka's tests need the jars of tests/upstream/pom.xml, and root or user namespaces: try tests/chore upstream --install"
}

install_python() {
  local venv=.cache/python
  $venv/bin/python -c 'import confluent_kafka, kafka; assert kafka.__version__ == "3.0.13"' && return
  python3 -c 'import venv, ensurepip' || debian python python3-venv
  [ -z "${missing[python]:-}" ] || return
  rm -rf $venv
  python3 -m venv $venv && $venv/bin/pip install -q --disable-pip-version-check kafka-python==3.0.13 confluent-kafka==2.17.0 ||
    missing[python]="kafka-python did not install: it takes python3 with venv, and pip that reaches a package index"
}

# Debian has no package of these, or one that is too old.
install_deny() { command -v cargo-deny || conda deny cargo-deny cargo-deny; }
install_go() { command -v go || conda go go 'go-nocgo>=1.27'; }
install_helm() { command -v helm || conda helm helm kubernetes-helm; }
install_seaweedfs() { command -v weed || conda seaweedfs weed seaweedfs; }
install_site() { { command -v mdbook && command -v lychee; } || conda site mdbook mdbook=0.5 lychee=0.23; }

install_azurite() {
  local home=.cache/azurite
  # CI restores .cache on a machine that may lack these programs.
  command -v node && command -v npm || debian azurite nodejs npm
  command -v curl || debian azurite curl
  [ -z "${missing[azurite]:-}" ] && [ ! -f $home/.complete ] || return
  mkdir -p $home
  npm install --loglevel error --no-audit --no-fund --ignore-scripts --prefix $home azurite@3.38.0 && touch $home/.complete ||
    missing[azurite]="Azurite did not install: it takes Node.js 26 or newer, and npm that reaches a registry"
}

install_nextest() {
  command -v cargo-nextest || conda nextest cargo-nextest cargo-nextest
  [ -n "${missing[nextest]:-}" ] || cargo nextest show-config version || missing[nextest]="cargo-nextest is too old"
}

# The release that the upgrade and rollback tests use, built from the git history without
# optimization. That commit never changes, so all clones of a user share the binary.
previous_commit=f3efcd4d
previous_binary=${XDG_CACHE_HOME:-${HOME:-$PWD}/.cache}/trialog/trialog-$previous_commit
has_previous_release() { [ -n "${TRIALOG_PREVIOUS_BINARY:-}" ] || [ -x "$previous_binary" ]; }

install_previous() {
  ln -sf "$previous_binary" .cache/trialog-previous
  has_previous_release && return
  git cat-file -e $previous_commit ||
    { missing[previous]="commit $previous_commit is not in this clone: fetch the full history, or set TRIALOG_PREVIOUS_BINARY"; return; }
  local source
  source=$(mktemp -d)
  git archive $previous_commit | tar -x -C "$source" &&
    (cd "$source" && RUSTC_WRAPPER="" CARGO_TARGET_DIR=target CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_OPT_LEVEL=0 CARGO_PROFILE_DEV_CODEGEN_UNITS=4 \
      nice -n 19 cargo build --locked --no-default-features -p trialog) &&
    install -D "$source/target/debug/trialog" "$previous_binary.$$" && mv "$previous_binary.$$" "$previous_binary" ||
    missing[previous]="the previous release did not build: see target/test-logs/tools.log"
  rm -rf "$source"
}

# What tests/packages/run needs.
install_packaging() {
  local tool
  debian packaging bash-static busybox-static shellcheck
  [ "$(id -u)" = 0 ] && unshare --net --uts --mount --pid --fork true ||
    missing[packaging]="the image cannot run in namespaces: run as root"
  for tool in buildah ip kcat python pytest; do
    "install_$tool"
    [ -z "${missing[$tool]:-}" ] || missing[packaging]=${missing[$tool]}
  done
}

install_pytest() { venv pytest .cache/packages tests/packages/requirements.txt --no-compile; }

# The server, and the clients of sim/examples/chaos/dependencies.
install_postgresql() {
  debian postgresql postgresql curl
  venv postgresql .cache/postgresql sim/examples/chaos/dependencies/python/requirements.txt
}

install_namespaces() {
  command -v ip || debian namespaces iproute2
  unshare -rmn sh -c 'ip link add type veth && ip link add type bridge' ||
    missing[namespaces]="a private network cannot be built: it takes iproute2, and root or user namespaces"
}

install_fuse() {
  command -v fusermount3 || debian fuse fuse3
  [ -r /dev/fuse ] && [ -w /dev/fuse ] ||
    missing[fuse]="/dev/fuse is missing or closed to this user: load the kernel's fuse module (in a container: pass the device), or run as root"
}

install_loop() {
  command -v mkfs.ext4 && command -v mkfs.xfs || debian loop e2fsprogs xfsprogs
  [ "$(id -u)" = 0 ] && [ -w /dev/loop-control ] && command -v mkfs.ext4 && command -v mkfs.xfs ||
    missing[loop]="ext4 and XFS images cannot be mounted: run as root, with loop devices, e2fsprogs and xfsprogs"
}

install_buildah() { command -v buildah || debian buildah buildah ca-certificates; }
install_cargo() { cargo --version; }
install_chromium() { command -v "${CHROMIUM:-chromium}" || debian chromium chromium; }
install_clippy() { cargo_tool clippy clippy; }
install_dpkg() { command -v dpkg-deb || debian dpkg dpkg; }
install_faketime() { command -v faketime || debian faketime faketime; }
install_git() { [ -e .git ] && command -v git || missing[git]="this is not a git clone"; }
install_ip() { command -v ip || debian ip iproute2; }
install_kcat() { command -v kcat || debian kcat kcat; }
install_openssl() { command -v openssl || debian openssl openssl; }
install_prometheus() { command -v prometheus || debian prometheus prometheus; }
install_rustfmt() { cargo_tool rustfmt fmt; }
install_tmpfs() { [ "$(id -u)" = 0 ] || missing[tmpfs]="a tmpfs cannot be mounted: run as root"; }

# debian TOOL PACKAGE…: installs the packages where this may be done, and only what is missing.
debian() {
  local tool=$1 absent=() package
  shift
  for package in "$@"; do
    [ "$(dpkg-query -W -f '${Status}' "$package" 2>/dev/null)" = "install ok installed" ] || absent+=("$package")
  done
  [ ${#absent[@]} = 0 ] && return
  if [ "$(id -u)" = 0 ] && command -v apt-get >/dev/null; then
    [ -n "${apt_updated:-}" ] || apt-get update -qq; apt_updated=1
    DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "${absent[@]}" && return
  fi
  missing[$tool]="$tool is missing: install the Debian packages ${absent[*]}"
}

# venv TOOL DIRECTORY REQUIREMENTS [PIP_OPTION…]: installs a file of Python packages, if it has changed.
venv() {
  cmp -s "$3" "$2/requirements.txt" && return
  python3 -m venv --clear "$2" && "$2/bin/pip" install -q --disable-pip-version-check -r "$3" "${@:4}" && cp "$3" "$2" ||
    missing[$1]="the Python packages of $3 did not install"
}

# conda TOOL PROGRAM PACKAGE…: installs packages of conda-forge into .cache/TOOL.
conda() {
  [ -x ".cache/$1/bin/$2" ] ||
    { command -v micromamba && micromamba create -y -q -p "$PWD/.cache/$1" -c conda-forge "${@:3}"; } ||
    missing[$1]="$1 is missing: put ${*:3} on the PATH, or install micromamba, which gets that from conda-forge"
}

# cargo_tool COMPONENT COMMAND: a part of Rust's toolchain that not every installation has.
cargo_tool() {
  cargo "$2" --version && return
  command -v rustup && rustup component add "$1" && cargo "$2" --version && return
  missing[$1]="$1 is missing: install this component of the Rust toolchain (rustup component add $1)"
}
