# shellcheck shell=bash disable=SC2154 # tests/runner/tools.sh declares `missing`.
# The tools of `tests/chore deployments`, beside those of tests/runner/tools.sh.

cache=$PWD/.cache/deployments
PATH=$cache/kubernetes/bin:$PATH:$cache/docker/bin:$cache/compose/bin

# require TOOL…: installs tools of tests/runner/tools.sh, whose functions expect no `set -e`.
require() {
  local tool
  for tool in "$@"; do "install_$tool" >/dev/null || true; done
  [ ${#missing[@]} = 0 ] || { printf 'error: %s\n' "${missing[@]}" >&2; exit 1; }
}

# conda_forge TOOL PACKAGE…
conda_forge() {
  [ -d "$cache/$1/bin" ] || micromamba create -y -q -p "$cache/$1" -c conda-forge "${@:2}" ||
    missing[$1]="$1 is missing: install micromamba, which gets it from conda-forge"
}

install_docker() { command -v docker || conda_forge docker docker-cli; }
install_compose() { docker compose version 2>&1 || conda_forge compose docker-compose; }
install_maven() { { command -v javac && command -v mvn; } || debian maven default-jdk-headless maven; }
install_npm() { command -v npm || missing["npm"]="npm is missing: install Node.js 26 or newer"; }
install_qemu() { debian qemu mmdebstrap debian-archive-keyring qemu-system-x86 e2fsprogs iproute2 openssh-client; }

install_kubernetes() {
  debian kubernetes busybox-static
  conda_forge kubernetes kubernetes-{server,client}=1.34 kubernetes-helm etcd coredns
}

build_guest() {
  require qemu
  cmp -s tests/deployments/build-guest "$cache/guest/build-guest" && return
  echo "Building the guest; see $LOG_DIR/build-guest.log"
  tests/deployments/build-guest "$cache/guest" &>"$LOG_DIR/build-guest.log"
  cp tests/deployments/build-guest "$cache/guest"
}

# The four Testcontainers modules. The tests cannot download them: the guest's network has no route out.
build_modules() {
  local sources=tests/deployments/modules modules=$cache/modules
  require go maven npm
  diff -rq $sources "$modules/sources" &>/dev/null && return
  rm -rf "$modules"
  mkdir -p "$modules/node"
  go build -C $sources/go -buildvcs=false -o "$modules/go"
  mvn -q -B -f $sources/java/pom.xml org.apache.maven.plugins:maven-dependency-plugin:3.8.1:copy-dependencies -DoutputDirectory="$modules/java"
  javac -cp "$modules/java/*" -d "$modules/java" $sources/java/Main.java
  cp $sources/node/* "$modules/node"
  npm install --loglevel error --no-audit --ignore-scripts --prefix "$modules/node"
  .cache/packages/bin/pip install -q --disable-pip-version-check --no-compile --target "$modules/python" -r $sources/python/requirements.txt
  cp $sources/python/main.py "$modules/python"
  cp -r $sources "$modules/sources"
}

# package_previous_release DIR PART: writes that file to DIR, with the script of its own commit.
package_previous_release() {
  has_previous_release ||
    fail "the previous release is missing: run tests/run migrations, or set TRIALOG_PREVIOUS_BINARY"
  mkdir -p "$PREVIOUS_SOURCE"
  git archive "$previous_commit" | tar -xC "$PREVIOUS_SOURCE"
  strip -o "$PREVIOUS_SOURCE/trialog" "${TRIALOG_PREVIOUS_BINARY:-$previous_binary}"
  "$PREVIOUS_SOURCE/bin/deploy/release" --fast --binary "$PREVIOUS_SOURCE/trialog" --out "$1" "$2" >/dev/null
}

# build_pause_image FILE
build_pause_image() {
  local context
  context=$(mktemp -d)
  cp /usr/bin/busybox "$context"
  buildah --root "$context-storage" --runroot "$context-run" --storage-driver vfs build --quiet --pull-never --isolation chroot \
    --file tests/deployments/kubernetes/pause.Dockerfile --tag "docker-archive:$1:pause:local" "$context" >/dev/null
}
