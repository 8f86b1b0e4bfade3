# The tools beside Rust: which tests need them, and how to install them. Debian packages are
# installed only as root. Everything else goes into .cache.

# For each tool, the groups or the beginnings of the names of the tests that need it. The function
# install_TOOL installs it, or gives the reason in missing[TOOL].
declare -A needed_by=() missing=()
needs() { needed_by[$1]+=" ${*:2}"; }
needs buildah deployment::release::the_image
needs chromium searches::report::
needs clippy repository::tidy::clippy
needs dpkg deployment::release::the_package
needs fuse storage::{conformance,crashfs,disk_full,power,stalled,status_disks} tiered::lifecycle::a_cluster
needs fuse clusters::{groups_faults::,replication::,share::kills,streams::}
needs go clusters::chaos::go limits::production_day:: migrations::mirror::apache_kafka::records
needs helm deployment::helm_chart::
needs ip nodes::joining::a_broker_joins_although_the_first_name_server_is_silent
needs kafka oracle clients::{java::,transactions::the_transactional_message_copier}
needs kafka clusters::{cli,cluster,groups,rebalance,replication,secure_commands,security,streams}::
needs kafka clusters::{chaos,share}::java migrations::{rolling::,rollback::other}
needs kafka {storage::power,tiered::lifecycle}::apache_kafka limits::production_day::no_client
needs kafka nodes::lost_network::producers
needs kafka migrations::mirror::{apache_kafka::,other_software::kafka}
needs kafka tiered::backup::apache_kafka::
needs kcat migrations::mirror::apache_kafka::records
needs kcat nodes::lost_network::producers
needs kcat clients::{compaction,kcat}:: clusters::{chaos::kcat,cli::,groups::,security::} oracle::groups::
needs kcat searches::report::a_chaos_report
needs kcat clusters::chaos_shapes::kcat limits::production_day::no_client
needs loop storage::power_ext4::
needs namespaces nodes::lost_network::
needs openssl manual::readme::the_secured_cluster
needs packaging packaging
needs previous migrations::{rolling::the_previous_release,rollback::}
needs previous migrations::mirror::other_software::the_previous_release
needs prometheus deployment::prometheus::
needs python clients::{python::,state_limits::,transactions::kafka_python}
needs python clusters::{chaos::python,cluster::,groups::,security::}
needs python clusters::chaos_shapes::python
needs seaweedfs tiered::backup::disaster::
needs site site
needs tmpfs storage::journal_damage::records_get_most storage::journal_volume::a_full tiered::full_disk::
needs upstream sample upstream

# install_tools FILE: installs the tools of the selected groups. It runs in the background, so it
# reports the missing ones in a script.
install_tools() (
  ! selected tokio || groups+=("${driver_tests[@]%%::*}")
  # Both parts of CI install at the same time.
  exec 9>.cache/install.lock
  flock 9
  for tool in "${!needed_by[@]}"; do
    read -ra prefixes <<<"${needed_by[$tool]}"
    # A service that a package starts must not inherit the lock.
    if selected "${prefixes[@]%%::*}"; then "install_$tool" 9>&-; fi
  done
  for tool in "${!missing[@]}"; do printf 'missing[%s]=%q\n' "$tool" "${missing[$tool]}"; done >"$1"
)

# missing_tool_of TEST: prints a tool that it lacks, if there is one.
missing_tool_of() {
  local tool prefix
  # At the small size, this test uses a directory.
  [ "$mode" != all ] || needs seaweedfs tiered::lifecycle::a_cluster
  for tool in "${!missing[@]}"; do
    for prefix in ${needed_by[$tool]:-}; do
      [[ $1 != "$prefix"* ]] || { echo "$tool"; return; }
    done
  done
}

install_compilers() {
  command -v cargo || { missing[cargo]="cargo is missing: install Rust 1.95 or newer, then run this again"; return 1; }
  cargo_tool rustfmt fmt
  install_clippy
  command -v gcc && command -v g++ && command -v make || debian gcc build-essential
  command -v pkg-config || debian pkg-config pkg-config
  [ -z "${missing[gcc]:-}" ]
}

install_kafka() {
  local jars=.cache/kafka-4.4.0/jars
  command -v java && command -v javac && command -v mvn || debian kafka default-jdk-headless maven
  [ -z "${missing[kafka]:-}" ] || return
  javac --release 17 -version || { missing[kafka]="Apache Kafka needs Java 17 or newer"; return; }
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
  $venv/bin/python -c 'import confluent_kafka, kafka; assert kafka.__version__ == "3.0.12"' && return
  python3 -c 'import venv, ensurepip' || debian python python3-venv
  [ -z "${missing[python]:-}" ] || return
  rm -rf $venv
  python3 -m venv $venv && $venv/bin/pip install -q --disable-pip-version-check kafka-python==3.0.12 confluent-kafka==2.16.2 ||
    missing[python]="kafka-python did not install: it takes python3 with venv, and pip that reaches a package index"
}

# Debian has no package of Helm.
install_helm() {
  command -v helm || [ -x .cache/helm/bin/helm ] ||
    { command -v micromamba && micromamba create -y -q -p "$PWD/.cache/helm" -c conda-forge kubernetes-helm; } ||
    missing[helm]="helm is missing: put it on the PATH, or install micromamba, which gets it from conda-forge"
}

# Debian's Go is too old for the client in the examples.
PATH=$PATH:$PWD/.cache/go/bin
install_go() {
  command -v go ||
    { command -v micromamba && micromamba create -y -q -p "$PWD/.cache/go" -c conda-forge 'go-nocgo>=1.26'; } ||
    missing[go]="go is missing: put Go 1.26 or newer on the PATH, or install micromamba, which gets it from conda-forge"
}

# The generator of the manual's site, and its link checker.
PATH=$PATH:$PWD/.cache/site/bin
install_site() {
  { command -v mdbook && command -v lychee; } ||
    { command -v micromamba && micromamba create -y -q -p "$PWD/.cache/site" -c conda-forge mdbook=0.5 lychee=0.23; } ||
    missing[site]="mdbook or lychee is missing: put both on the PATH, or install micromamba, which gets them from conda-forge"
}

# The S3 server of backups and tiered storage.
install_seaweedfs() {
  command -v weed || [ -x .cache/seaweedfs/bin/weed ] ||
    { command -v micromamba && micromamba create -y -q -p "$PWD/.cache/seaweedfs" -c conda-forge seaweedfs; } ||
    missing[seaweedfs]="SeaweedFS is missing: put weed on the PATH, or install micromamba, which gets it from conda-forge"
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

install_pytest() {
  local venv=.cache/packages requirements=tests/packages/requirements.txt
  cmp -s $requirements $venv/requirements.txt && return
  python3 -m venv --clear $venv && $venv/bin/pip install -q --disable-pip-version-check --no-compile -r $requirements && cp $requirements $venv ||
    missing[pytest]="the Python packages of $requirements did not install"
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
  command -v mkfs.ext4 || debian loop e2fsprogs
  [ "$(id -u)" = 0 ] && [ -w /dev/loop-control ] && command -v mkfs.ext4 ||
    missing[loop]="an ext4 image cannot be mounted: run as root, with loop devices and e2fsprogs"
}

install_buildah() { command -v buildah || debian buildah buildah ca-certificates; }
install_chromium() { command -v "${CHROMIUM:-chromium}" || debian chromium chromium; }
install_clippy() { cargo_tool clippy clippy; }
install_dpkg() { command -v dpkg-deb || debian dpkg dpkg; }
install_ip() { command -v ip || debian ip iproute2; }
install_kcat() { command -v kcat || debian kcat kcat; }
install_openssl() { command -v openssl || debian openssl openssl; }
install_prometheus() { command -v prometheus || debian prometheus prometheus; }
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

# cargo_tool COMPONENT COMMAND: a part of Rust's toolchain that not every installation has.
cargo_tool() {
  cargo "$2" --version && return
  command -v rustup && rustup component add "$1" && cargo "$2" --version && return
  missing[$1]="$1 is missing: install this component of the Rust toolchain (rustup component add $1)"
}
