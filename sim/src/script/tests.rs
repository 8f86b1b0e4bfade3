//! What a story may say, and what is noticed when it is told.

use super::*;

fn wrong(story: &str) -> Mistake {
    match Story::parse(story) {
        Ok(_) => panic!("{story:?} is understood"),
        Err(mistake) => mistake,
    }
}

#[test]
fn lines_are_understood_or_refused() {
    for right in [
        "read my-topic-3 from=7",
        "produce t-0 acks=1 by=5/0/2 a b",
        "power cut keeps all",
        "sleep 5s",
        "nodes 3 directories 2 off",
        "nodes 3 broker.session.timeout.ms=6000\npower cut 1 2\nstart 2 1\non 2 fail sync",
        "nodes 3\ncreate t 2 on=1,2/3,1\ncreate u 1 replicas=3 min.insync.replicas=2",
        "nodes 3\ncut off 1 from 2\nelect t-0 3\nconfigure t min.insync.replicas=",
    ] {
        assert!(
            Story::parse(right).is_ok(),
            "{right}: {}",
            wrong(right).message
        );
    }
    for line in [
        "jump",
        "read",
        "produce t-0",
        "produce t a",
        "produce t-0 at=9223372036854775807 a",
        "produce t-0 step=-9223372036854775808 a",
        "sleep 5",
        "sleep 601s",
        "sleep 18446744073709551615s",
        "fail everything",
        "send stop",
        "metadata batches of 0",
        "memory 18446744073709551615",
        "no room for everything",
        "fail sync in /",
        "hold sync at /data/1",
        "log directories 0",
        "nodes 2",
        "power cut 1",
        "settle",
        "on 1 settle",
        "on 2 list",
        "nodes 3\npower cut 4",
        "nodes 3\npower cut 2 2",
        "nodes 3\nfail sync",
        "nodes 3\non 1 settle",
        "nodes 3\ncreate t 2 on=1,2",
        "nodes 3\ncreate t 2147483647",
        "nodes 3\ncut off 1 from 1",
        "nodes 3\nlog directories 2\nsettle",
    ] {
        assert_eq!(wrong(line).line, line.lines().count(), "{line}");
    }
}

#[test]
fn what_is_no_story_is_refused_at_once() {
    assert_eq!(wrong("").message, "the scenario has no command");
    assert_eq!(wrong("list\n----\n\x1b[2J\n").line, 3);
    assert_eq!(
        wrong(&"list\n".repeat(COMMANDS_MAX + 1)).line,
        COMMANDS_MAX + 1
    );
    assert!(wrong(&" ".repeat(BYTES_MAX + 1)).message.contains("bytes"));
    let endless = "sleep 600s\n".repeat(10);
    let mistake = run(&endless, None).expect_err("it takes too long");
    assert_eq!((mistake.line, mistake.message.contains("1 h")), (7, true));
    for own in [
        "node.id=7",
        "log.dirs=/a,/b",
        "controller.quorum.voters=1@a:1",
    ] {
        let mistake = run(&format!("nodes 3 {own}\n"), None).expect_err("it is the world's");
        assert!(mistake.message.contains("not for a story"), "{mistake:?}");
    }
    let mistake = run("nodes 3 log.segment.bytes=x\n", None).expect_err("no configuration");
    assert!(
        mistake.message.contains("log.segment.bytes"),
        "{}",
        mistake.message
    );
}

#[test]
fn a_difference_names_line_and_command() {
    let story =
        "# A\ncreate t 1\nlist\ninit\n----\ncreated\nt: 2 partitions\nproducer id 0 epoch 0\n";
    let told = run(story, None).expect("it is understood");
    assert_eq!(told.text, story.replace('2', "1"));
    let difference = Difference {
        line: 7,
        command: "list".to_owned(),
        written: vec!["t: 2 partitions".to_owned()],
        answered: vec!["t: 1 partitions".to_owned()],
    };
    assert_eq!(told.differences, [difference]);
    let again = run(&told.text, None).expect("it is understood");
    assert_eq!((again.text, again.differences), (told.text, Vec::new()));
}

#[test]
fn commands_without_answers_get_them() {
    let told = run("list\n\nlist\n----\n", None).expect("it is understood");
    assert_eq!(
        told.text,
        "list\n----\nno topics\n\nlist\n----\nno topics\n"
    );
    let lines: Vec<usize> = told.differences.iter().map(|own| own.line).collect();
    assert_eq!(lines, [2, 5]);
}
