package upstream.patches;

/**
 * Steers a few tests around a documented difference. The list of expected failures cannot hold
 * them, because they meet the difference only by chance.
 */
final class Differences {
    static void patch(Patcher patcher) throws Exception {
        // Trialog creates a log where the controller has placed it, and then moves it to a directory that
        // was requested in advance. These tests draw that directory.
        patcher.append("kafka.integration.KafkaServerTestHarness", "createTopic",
                "if (TestContext.current().name.contains(\"#testAlterReplicaLogDirs\")) NodeProcess.awaitMoves();");
        // It counts deleted segments by their suffix, which Trialog's length markers also have.
        patcher.replaceCalls("kafka.server.AlterReplicaLogDirsRequestTest", "java.lang.String.endsWith",
                "$_ = $proceed($$) && !$0.contains(\"trialog-length-\");");
        // A follower serves its own leader. The test sends broker 0's id, and the leader is drawn.
        patcher.replaceCalls("kafka.server.ListOffsetsRequestTest", ".*Builder.forReplica", "$_ = $proceed($1, $2 < 0 ? $2 : 99);");
    }
}
