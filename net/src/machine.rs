//! Properties and limits of the machine and the process.

use std::path::{Path, PathBuf};

use trialog_platform as platform;

use crate::admission::{ACCEPTED_MAX, RESERVES};

/// The cores that the process may use, given its affinity and its cgroup's CPU quota.
#[must_use]
pub fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

/// The memory that the process may use: the machine's, or its cgroup's limit if that is lower.
#[must_use]
pub fn memory_bytes() -> Option<u64> {
    let cgroups = platform::read_proc("self/cgroup").unwrap_or_default();
    let limit = cgroup_memory_limit(Path::new("/sys/fs/cgroup"), &cgroups);
    limit
        .into_iter()
        .chain(meminfo_kib("MemTotal").map(|kib| kib << 10))
        .min()
}

/// The peak resident memory of this process in MiB, if the system reports it.
#[must_use]
pub fn peak_memory() -> Option<u64> {
    let status = platform::read_proc("self/status")?;
    let line = status
        .lines()
        .find_map(|line| line.strip_prefix("VmHWM:"))?;
    let kib: u64 = line.split_whitespace().next()?.parse().ok()?;
    Some(kib / 1024)
}

/// The lowest limit of the process's cgroup and its ancestors, in version 1 or 2.
fn cgroup_memory_limit(root: &Path, cgroups: &str) -> Option<u64> {
    let limits = cgroups.lines().filter_map(|line| {
        let (controllers, path) = line.split_once(':')?.1.split_once(":/")?;
        let mount = root.join(controllers);
        let group = visible_cgroup(&mount, path)?;
        if controllers.is_empty() {
            limit_of_version_2(&mount, &group)
        } else if controllers.split(',').any(|name| name == "memory") {
            limit_of_version_1(&group)
        } else {
            None
        }
    });
    limits.min()
}

/// The directory of a cgroup. A container's mount begins at the container's own cgroup, although
/// `path` may begin at the host's root.
fn visible_cgroup(mount: &Path, path: &str) -> Option<PathBuf> {
    let suffixes = std::iter::successors(Some(path), |path| {
        (!path.is_empty()).then(|| path.split_once('/').map_or("", |(_, rest)| rest))
    });
    let mut directories = suffixes.map(|suffix| mount.join(suffix));
    directories.find(|directory| directory.is_dir())
}

/// The kernel includes the ancestors that a container cannot see, such as an ECS task.
fn limit_of_version_1(group: &Path) -> Option<u64> {
    let limits = [
        read_number(&group.join("memory.stat"), "hierarchical_memory_limit "),
        read_number(&group.join("memory.limit_in_bytes"), ""),
    ];
    limits.into_iter().flatten().min()
}

/// Version 2 has no file that shows the limits above the mount.
fn limit_of_version_2(mount: &Path, group: &Path) -> Option<u64> {
    let groups = group
        .ancestors()
        .take_while(|group| group.starts_with(mount));
    // Above `memory.high`, the kernel throttles the process until it nearly stands still.
    let files = groups.flat_map(|group| ["memory.max", "memory.high"].map(|name| group.join(name)));
    files.filter_map(|file| read_number(&file, "")).min()
}

/// The number after `prefix` in a line of the file.
fn read_number(file: &Path, prefix: &str) -> Option<u64> {
    let text = std::fs::read_to_string(file).ok()?;
    text.lines()
        .find_map(|line| line.strip_prefix(prefix)?.parse().ok())
}

/// A field of `/proc/meminfo`.
pub(crate) fn meminfo_kib(field: &str) -> Option<u64> {
    let mut buffer = [0; 2048];
    let file = std::fs::File::open(platform::current().procfs()?.join("meminfo")).ok()?;
    let len = rustix::io::read(file, &mut buffer).ok()?;
    let mut lines = std::str::from_utf8(&buffer[..len]).ok()?.lines();
    let value = lines.find_map(|line| line.strip_prefix(field)?.strip_prefix(':'))?;
    value.strip_suffix("kB")?.trim().parse().ok()
}

/// The kernel's boot id: it changes when the machine, and with it the page cache, was lost. Zero if it is unknown.
#[must_use]
pub fn boot_id() -> [u8; 16] {
    let text = platform::read_proc("sys/kernel/random/boot_id").unwrap_or_default();
    parse_boot_id(&text).unwrap_or_default()
}

fn parse_boot_id(text: &str) -> Option<[u8; 16]> {
    let digits: String = text.trim().chars().filter(|c| *c != '-').collect();
    (digits.len() == 32).then_some(())?;
    u128::from_str_radix(&digits, 16)
        .ok()
        .map(u128::to_be_bytes)
}

/// Descriptors that are neither in the cache nor counted as connections: standard streams, the runtime, a recording, and those that the
/// disk's threads are using.
const DESCRIPTORS_SPARE: usize = 32;

/// The limit of open files to request if there is no hard limit: macOS may reject a higher one.
const OPEN_MAX: u64 = 10_240;

/// How a node divides its limit of open files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Descriptors {
    /// For the cache of open files.
    pub files: usize,
    /// For connections.
    pub connections: usize,
    /// For each of the reserves for connections between nodes.
    pub reserve: usize,
}

/// Raises the limit of open files as far as the process may, and gives files and connections half of it each. The reserves take a quarter
/// of the files' half: a smaller cache only costs time.
#[must_use]
pub fn descriptors(for_log_dirs: usize, listeners: usize) -> Descriptors {
    let fixed = DESCRIPTORS_SPARE + for_log_dirs + (1 + ACCEPTED_MAX) * listeners;
    let half = (raise_open_files().saturating_sub(fixed) / 2).max(8);
    let reserve = (half / 4).div_ceil(RESERVES);
    Descriptors {
        files: half - RESERVES * reserve,
        connections: half,
        reserve,
    }
}

fn raise_open_files() -> usize {
    use rustix::process::{Resource, getrlimit, setrlimit};
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit
        .maximum
        .or(limit.current.map(|files| files.max(OPEN_MAX)));
    // Without the privilege the old limit stays, and is read again.
    let _ = setrlimit(Resource::Nofile, limit);
    let files = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    usize::try_from(files).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_cgroup_limit_applies() -> std::io::Result<()> {
        let mount = tempfile::tempdir()?;
        let mount = mount.path();
        std::fs::create_dir_all(mount.join("pod"))?;
        std::fs::write(mount.join("pod/memory.max"), "max\n")?;
        assert_eq!(cgroup_memory_limit(mount, "0::/pod\n"), None);
        std::fs::write(mount.join("memory.max"), "4096\n")?;
        assert_eq!(cgroup_memory_limit(mount, "1:cpu:/\n0::/pod\n"), Some(4096));
        std::fs::write(mount.join("pod/memory.high"), "2048\n")?;
        assert_eq!(cgroup_memory_limit(mount, "0::/pod\n"), Some(2048));
        assert!(memory_bytes() > Some(1 << 20));
        Ok(())
    }

    #[test]
    fn a_container_finds_its_cgroup_and_the_limit_of_a_hidden_parent() -> std::io::Result<()> {
        let root = tempfile::tempdir()?;
        let limit = |cgroups: &str| cgroup_memory_limit(root.path(), cgroups);
        let mount = root.path().join("memory");
        let nested = "task/container/service";
        std::fs::create_dir_all(mount.join("service"))?;
        std::fs::write(mount.join("memory.limit_in_bytes"), "9223372036854771712\n")?;
        let stat = |bytes| format!("rss 1\nhierarchical_memory_limit {bytes}\ntotal_rss 1\n");
        std::fs::write(mount.join("memory.stat"), stat(8192))?;
        std::fs::write(mount.join("service/memory.stat"), stat(4096))?;
        assert_eq!(limit("4:memory:/task\n0::/\n"), Some(8192));
        assert_eq!(limit("4:memory:/\n"), Some(8192));
        assert_eq!(limit(&format!("4:memory:/{nested}\n")), Some(4096));

        std::fs::create_dir(root.path().join("service"))?;
        std::fs::write(root.path().join("service/memory.max"), "2048\n")?;
        assert_eq!(limit(&format!("0::/{nested}\n")), Some(2048));
        Ok(())
    }

    #[test]
    fn the_boot_id_is_128_bits() {
        let id = parse_boot_id("01234567-89ab-cdef-0123-456789abcdef\n");
        let want = [0x01, 0x23, 0x45, 0x67, 0x89, 0xab, 0xcd, 0xef];
        assert_eq!(
            id,
            Some([want, want].concat().try_into().expect("16 bytes"))
        );
        assert_eq!(parse_boot_id("none"), None);
    }
}
