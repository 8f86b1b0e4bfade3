//! A bucket in a directory, and the URLs and settings that are rejected.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::Path;
use std::thread;
use std::time::SystemTime;

use bytes::Bytes;
use trialog_wire::wire::Parts;

use super::directory::ABANDONED_AFTER;
use super::{Access, Bucket, BucketError, ErrorKind};
use crate::directory::unique_staging_path;

fn open(root: &Path, access: Access) -> Result<Bucket, String> {
    Bucket::open(&root.to_string_lossy(), &BTreeMap::new(), access)
}

fn data(text: &str) -> Parts {
    Bytes::copy_from_slice(text.as_bytes()).into()
}

fn list(bucket: &Bucket, folder: &str) -> Result<Vec<String>, BucketError> {
    let names = bucket.list(folder).advance()?;
    Ok(names.expect("a directory has one page"))
}

fn kind<T>(result: Result<T, BucketError>) -> Result<T, ErrorKind> {
    result.map_err(|error| error.kind)
}

#[test]
fn objects_are_replaced_listed_and_deleted() {
    let home = tempfile::tempdir().expect("a directory");
    let url = format!("file://{}", home.path().display());
    let bucket = Bucket::open(&url, &BTreeMap::new(), Access::Write).expect("a bucket");
    assert!(list(&bucket, "points").expect("a listing").is_empty());
    for key in ["points/2", "points/1", "points/3", "points/a/4", "top"] {
        bucket.put(key, data("old")).expect("a write");
    }
    bucket.put("points/1", data("new")).expect("a write");
    assert_eq!(bucket.get("points/1", 0..9).expect("a read"), "new");
    assert_eq!(list(&bucket, "points").expect("a listing"), ["1", "2", "3"]);
    assert_eq!(list(&bucket, "").expect("a listing"), ["top"]);
    assert_eq!(kind(bucket.exists("points/1")), Ok(true));
    for key in ["points/1", "points/1", "absent/1"] {
        bucket.delete(key).expect("a deletion");
        assert_eq!(kind(bucket.exists(key)), Ok(false));
        assert_eq!(kind(bucket.get(key, 0..1)), Err(ErrorKind::NotFound));
    }
}

#[test]
fn a_read_ends_with_the_object() {
    let home = tempfile::tempdir().expect("a directory");
    let bucket = open(home.path(), Access::Write).expect("a bucket");
    bucket.put("key", data("abc")).expect("a write");
    for (start, end, text) in [
        (0, u64::MAX, "abc"),
        (1, 2, "b"),
        (1, 1, ""),
        (3, 9, ""),
        (7, 9, ""),
    ] {
        assert_eq!(bucket.get("key", start..end).expect("a read"), text);
    }
}

#[test]
fn one_of_several_writers_creates_an_object() {
    let home = tempfile::tempdir().expect("a directory");
    let bucket = &open(home.path(), Access::Write).expect("a bucket");
    let texts = ["a", "b", "c", "d"];
    let results = thread::scope(|scope| {
        let writers = texts.map(|text| scope.spawn(move || bucket.put_new("key", data(text))));
        writers.map(|writer| kind(writer.join().expect("no panic")))
    });
    let errors: Vec<_> = results.into_iter().filter_map(Result::err).collect();
    assert_eq!(errors, [ErrorKind::Exists; 3]);
    let winner = results.iter().position(Result::is_ok).expect("a winner");
    assert_eq!(bucket.get("key", 0..9).expect("a read"), texts[winner]);
    assert_eq!(fs::read_dir(home.path()).expect("a listing").count(), 1);
}

#[test]
fn only_opening_for_writes_creates_the_root() {
    let home = tempfile::tempdir().expect("a directory");
    let root = home.path().join("root");
    assert!(open(&root, Access::Read).is_err());
    assert!(open(&root.join("below"), Access::Write).is_err());
    assert!(!root.exists());
    let bucket = open(&root, Access::Write).expect("a bucket");
    fs::remove_dir(&root).expect("an empty root");
    let results = [
        bucket.put("a/key", data("a")),
        bucket.put_new("a/key", data("a")),
        bucket.get("a/key", 0..1).map(drop),
        bucket.exists("a/key").map(drop),
        list(&bucket, "a").map(drop),
        bucket.delete("a/key"),
    ];
    assert_eq!(results.map(kind), [Err(ErrorKind::Failed); 6]);
    assert!(!root.exists());
}

#[test]
fn a_reader_cannot_write() {
    let home = tempfile::tempdir().expect("a directory");
    fs::write(home.path().join("key"), "old").expect("a file");
    let bucket = open(home.path(), Access::Read).expect("a bucket");
    let results = [
        bucket.put("key", data("new")),
        bucket.put_new("other", data("new")),
        bucket.delete("key"),
    ];
    assert_eq!(results.map(kind), [Err(ErrorKind::Denied); 3]);
    assert_eq!(bucket.get("key", 0..9).expect("a read"), "old");
}

#[test]
fn only_a_writer_removes_abandoned_files() {
    let home = tempfile::tempdir().expect("a directory");
    let object = home.path().join("key");
    let foreign = home.path().join("photo.upload");
    let abandoned = unique_staging_path(&object);
    let recent = unique_staging_path(&object);
    for path in [&object, &foreign, &abandoned] {
        let file = File::create(path).expect("a file");
        file.set_modified(SystemTime::now() - 2 * ABANDONED_AFTER)
            .expect("a time");
    }
    fs::write(&recent, "").expect("a file");
    let reader = open(home.path(), Access::Read).expect("a bucket");
    assert_eq!(
        list(&reader, "").expect("a listing"),
        ["key", "photo.upload"]
    );
    assert!(abandoned.exists());
    let writer = open(home.path(), Access::Write).expect("a bucket");
    writer.put("other", data("a")).expect("a write");
    assert!(!abandoned.exists());
    assert!(object.exists() && foreign.exists() && recent.exists());
}

#[test]
fn a_key_stays_within_the_root() {
    let home = tempfile::tempdir().expect("a directory");
    let bucket = open(&home.path().join("root"), Access::Write).expect("a bucket");
    for key in ["", "../key", "a/../../key", "key.upload"] {
        assert_eq!(kind(bucket.put(key, data("a"))), Err(ErrorKind::Failed));
    }
    assert_eq!(kind(list(&bucket, "..")), Err(ErrorKind::Failed));
    assert_eq!(fs::read_dir(home.path()).expect("a listing").count(), 1);
}

#[test]
fn wrong_urls_and_settings_are_rejected_without_their_values() {
    for (url, name, expected) in [
        ("", "region", "the URL must be"),
        ("gs://secret", "region", "the URL must be"),
        ("file://relative", "region", "the URL must be"),
        ("s3://id:secret@bucket", "region", "the URL must be"),
        ("s3://", "region", "the bucket's name"),
        ("s3://bucket", "color", "`color` is not a setting"),
        ("s3://bucket", "endpoint", "`endpoint` must be a URL"),
        (
            "az://container?sig=secret",
            "account",
            "the URL must be az://",
        ),
        ("az://Container", "account", "the container's name"),
        (
            "az://container",
            "region",
            "`region` is not a setting of Azure",
        ),
        (".", "region", "a directory has no settings"),
    ] {
        let settings = BTreeMap::from([(name.to_owned(), "secret".to_owned())]);
        let Err(message) = Bucket::open(url, &settings, Access::Read) else {
            panic!("{url} was opened with {name}");
        };
        assert!(
            message.contains(expected) && !message.contains("secret"),
            "{message}"
        );
    }
}
