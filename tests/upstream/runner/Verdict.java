package upstream.runner;

/** The result of one invocation of a test method, compared with the expected failures. */
enum Verdict {
    PASSED("ok"),
    WORDING("ok, apart from wording"),
    DIFFERENCE("documented difference"),
    NOT_APPLICABLE("not applicable"),
    /** Kafka has disabled the test, or it is a unit test that starts no node. */
    NOT_COUNTED("not counted"),
    FAILED("FAILED"),
    PASSED_UNEXPECTEDLY("FAILED, because it is listed and passes"),
    CRASHED("FAILED, because a node crashed");

    final String label;

    Verdict(String label) {
        this.label = label;
    }

    boolean isError() {
        return this == FAILED || this == PASSED_UNEXPECTEDLY || this == CRASHED;
    }
}
