//! The absolute paths of the log directories, which the admin APIs use even if `log.dirs` is relative.

use super::Config;

impl Config {
    /// Sets the absolute paths of [`Config::log_dirs`], which only the driver can resolve.
    #[must_use]
    pub fn with_absolute_dirs(mut self, paths: impl Iterator<Item = String>) -> Config {
        self.absolute_dirs = paths.collect();
        self
    }

    /// The absolute path of the directory at index `dir` of [`Config::log_dirs`].
    #[must_use]
    pub fn absolute_dir(&self, dir: usize) -> &str {
        self.absolute_dirs.get(dir).unwrap_or(&self.log_dirs[dir])
    }

    /// The index in [`Config::data_dirs`] of the directory with this configured or absolute path.
    #[must_use]
    pub fn find_data_dir(&self, path: &str) -> Option<usize> {
        let dirs = self.data_dirs();
        (0..dirs.len()).find(|dir| {
            is_same_path(path, &dirs[*dir]) || is_same_path(path, self.absolute_dir(*dir))
        })
    }
}

/// Ignores repeated and trailing slashes, and `.` components.
fn is_same_path(one: &str, other: &str) -> bool {
    fn components(path: &str) -> impl Iterator<Item = &str> {
        path.split('/').filter(|name| !matches!(*name, "" | "."))
    }
    one.starts_with('/') == other.starts_with('/') && components(one).eq(components(other))
}
