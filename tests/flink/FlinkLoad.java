import java.net.URI;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.BitSet;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executors;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.stream.IntStream;
import org.apache.flink.api.common.JobID;
import org.apache.flink.api.common.eventtime.WatermarkStrategy;
import org.apache.flink.api.common.typeinfo.Types;
import org.apache.flink.api.connector.source.util.ratelimit.RateLimiterStrategy;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.connector.base.DeliveryGuarantee;
import org.apache.flink.connector.datagen.source.DataGeneratorSource;
import org.apache.flink.connector.kafka.sink.KafkaSink;
import org.apache.flink.core.execution.SavepointFormatType;
import org.apache.flink.runtime.execution.ExecutionState;
import org.apache.flink.runtime.jobgraph.JobGraph;
import org.apache.flink.runtime.jobgraph.SavepointRestoreSettings;
import org.apache.flink.runtime.minicluster.MiniCluster;
import org.apache.flink.runtime.minicluster.MiniClusterConfiguration;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;
import org.apache.flink.streaming.api.operators.AbstractStreamOperator;
import org.apache.flink.streaming.api.operators.OneInputStreamOperator;
import org.apache.flink.streaming.runtime.streamrecord.StreamRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.IntegerDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * The clients of `tests/chore flink`: the job, the canary and the final consumer. Arguments: SERVER DIRECTORY CHECKPOINTS.
 *
 * Each checkpoint or savepoint commits one round of records. Their values count up from 0, and the restored job continues
 * after the last round of the first job, so the topic must hold each number once.
 */
public class FlinkLoad {
    private static final String TOPIC = "output";
    private static final int SUBTASKS = 4;
    private static final int PARTITIONS = 200;
    private static final int RESTORED_CHECKPOINTS = 5;
    private static final Duration TIMEOUT = Duration.ofMinutes(5);

    private final String server;
    private final Path directory;
    private final AtomicInteger canaryAttempts = new AtomicInteger();
    private final AtomicInteger canaryFailures = new AtomicInteger();
    private final long startNanos = System.nanoTime();
    private int committedRounds;

    private FlinkLoad(String server, Path directory) {
        this.server = server;
        this.directory = directory;
    }

    public static void main(String[] args) throws Exception {
        var load = new FlinkLoad(args[0], Path.of(args[1]));
        var canary = Executors.newSingleThreadScheduledExecutor();
        canary.scheduleWithFixedDelay(load::sendCanary, 0, 1, TimeUnit.SECONDS);
        boolean passed = false;
        try {
            load.runJobs(Integer.parseInt(args[2]));
            passed = load.checkRecords();
        } catch (Throwable e) {
            e.printStackTrace();
        }
        canary.shutdown();
        passed &= canary.awaitTermination(TIMEOUT.toSeconds(), TimeUnit.SECONDS);
        load.report("canary: " + load.canaryFailures + " failures in " + load.canaryAttempts + " new producers");
        System.exit(passed && load.canaryFailures.get() == 0 ? 0 : 1);
    }

    private void sendCanary() {
        canaryAttempts.incrementAndGet();
        Map<String, Object> properties = Map.of("bootstrap.servers", server, "enable.idempotence", true);
        try (var producer = new KafkaProducer<>(properties, new StringSerializer(), new StringSerializer())) {
            producer.send(new ProducerRecord<>("canary", "alive")).get();
        } catch (Throwable e) {
            if (canaryFailures.incrementAndGet() == 1) {
                report("canary: first failure: " + e);
            }
        }
    }

    private void runJobs(int checkpoints) throws Exception {
        var configuration = Configuration.fromMap(Map.of(
                "rest.bind-address", "127.0.0.1",
                "rest.bind-port", "0",
                "jobmanager.bind-host", "127.0.0.1",
                "taskmanager.bind-host", "127.0.0.1",
                // A restart would hide a failure.
                "restart-strategy.type", "none",
                // The sink commits only if there is an interval, but runJob triggers the checkpoints.
                "execution.checkpointing.interval", "3650 d",
                "execution.checkpointing.dir", directory.resolve("checkpoints").toUri().toString()));
        var shape = new MiniClusterConfiguration.Builder().setConfiguration(configuration).setNumSlotsPerTaskManager(SUBTASKS);
        try (var cluster = new MiniCluster(shape.build())) {
            cluster.start();
            Path oldest = runJob("job", cluster, buildJob(configuration), checkpoints);
            JobGraph restored = buildJob(configuration);
            restored.setSavepointRestoreSettings(SavepointRestoreSettings.forPath(oldest.toString()));
            runJob("restored job", cluster, restored, RESTORED_CHECKPOINTS);
        }
    }

    private JobGraph buildJob(Configuration configuration) {
        var sink = KafkaSink.<Integer>builder()
                .setBootstrapServers(server)
                .setDeliveryGuarantee(DeliveryGuarantee.EXACTLY_ONCE)
                .setTransactionalIdPrefix("flink")
                // Flink's default of an hour exceeds the broker's default maximum.
                .setProperty("transaction.timeout.ms", "900000")
                .setRecordSerializer((number, context, timestamp) ->
                        new ProducerRecord<>(TOPIC, number % PARTITIONS, null, ByteBuffer.allocate(4).putInt(number).array()))
                .build();
        // The source only keeps the job running.
        var source = new DataGeneratorSource<Long>(index -> index, Long.MAX_VALUE, RateLimiterStrategy.perCheckpoint(SUBTASKS), Types.LONG);
        var rounds = new Rounds(committedRounds);
        var environment = new StreamExecutionEnvironment(configuration).setParallelism(SUBTASKS);
        environment.fromSource(source, WatermarkStrategy.noWatermarks(), "source").transform("rounds", Types.INT, rounds).sinkTo(sink);
        return environment.getStreamGraph().getJobGraph();
    }

    /** Takes the checkpoints without a pause, stops the job with a savepoint, and returns a copy of the first checkpoint. */
    private Path runJob(String name, MiniCluster cluster, JobGraph graph, int checkpoints) throws Exception {
        JobID job = await(cluster.submitJob(graph)).getJobID();
        Path first = Files.createDirectory(directory.resolve("first-checkpoint-" + job));
        int reached = 0;
        try {
            awaitRunning(cluster, job);
            while (reached < checkpoints) {
                String path = await(cluster.triggerCheckpoint(job));
                if (++reached == 1) {
                    // Flink deletes old checkpoints. State this small is all in the metadata file.
                    Files.copy(Path.of(URI.create(path)).resolve("_metadata"), first.resolve("_metadata"));
                }
                if (reached % 100 == 0 && reached < checkpoints) {
                    report(name + ": checkpoint " + reached);
                }
            }
            await(cluster.stopWithSavepoint(job, directory.resolve("savepoints").toString(), false, SavepointFormatType.CANONICAL));
        } finally {
            report(name + ": reached " + reached + " of " + checkpoints + " checkpoints");
        }
        committedRounds += checkpoints + 1;
        return first;
    }

    private static void awaitRunning(MiniCluster cluster, JobID job) throws Exception {
        for (long deadline = System.nanoTime() + TIMEOUT.toNanos(); System.nanoTime() < deadline; Thread.sleep(200)) {
            var graph = await(cluster.getExecutionGraph(job));
            if (graph.getState().isTerminalState()) {
                throw new IllegalStateException("the job did not start", graph.getFailureInfo().getException());
            }
            int tasks = 0;
            int running = 0;
            for (var task : graph.getAllExecutionVertices()) {
                tasks++;
                running += task.getExecutionState() == ExecutionState.RUNNING ? 1 : 0;
            }
            if (tasks > 0 && running == tasks) {
                return;
            }
        }
        throw new IllegalStateException("the job did not start in time");
    }

    /** Reads up to the high watermarks, which a transaction that stays open prevents. */
    private boolean checkRecords() {
        Map<TopicPartition, Long> ends;
        List<TopicPartition> partitions = IntStream.range(0, PARTITIONS).mapToObj(index -> new TopicPartition(TOPIC, index)).toList();
        try (var consumer = newConsumer("read_uncommitted")) {
            ends = consumer.endOffsets(partitions);
        }
        var seen = new BitSet();
        int duplicated = 0;
        try (var consumer = newConsumer("read_committed")) {
            consumer.assign(partitions);
            consumer.seekToBeginning(partitions);
            long deadline = System.nanoTime() + TIMEOUT.toNanos();
            while (partitions.stream().anyMatch(partition -> consumer.position(partition) < ends.get(partition))) {
                if (System.nanoTime() > deadline) {
                    throw new IllegalStateException("the consumer did not reach the end, after " + seen.cardinality() + " records");
                }
                for (var record : consumer.poll(Duration.ofMillis(200))) {
                    duplicated += seen.get(record.value()) ? 1 : 0;
                    seen.set(record.value());
                }
            }
        }
        int expected = committedRounds * SUBTASKS * PARTITIONS;
        int found = seen.get(0, expected).cardinality();
        int unexpected = seen.cardinality() - found;
        report("records: " + found + " of " + expected + ", " + duplicated + " duplicated, " + unexpected + " unexpected");
        return found == expected && duplicated == 0 && unexpected == 0;
    }

    private KafkaConsumer<Integer, Integer> newConsumer(String isolation) {
        Map<String, Object> properties = Map.of("bootstrap.servers", server, "isolation.level", isolation, "max.poll.records", 10_000);
        return new KafkaConsumer<>(properties, new IntegerDeserializer(), new IntegerDeserializer());
    }

    private static <T> T await(CompletableFuture<T> future) throws Exception {
        return future.get(TIMEOUT.toSeconds(), TimeUnit.SECONDS);
    }

    private void report(String line) {
        System.out.printf("%4d s  %s%n", TimeUnit.NANOSECONDS.toSeconds(System.nanoTime() - startNanos), line);
    }

    /** Emits a record for each partition just before each barrier, so every transaction has exactly one in each partition. */
    private static class Rounds extends AbstractStreamOperator<Integer> implements OneInputStreamOperator<Long, Integer> {
        private int round;

        Rounds(int firstRound) {
            round = firstRound;
        }

        @Override
        public void processElement(StreamRecord<Long> ignored) {}

        @Override
        public void prepareSnapshotPreBarrier(long checkpointId) {
            int subtask = getRuntimeContext().getTaskInfo().getIndexOfThisSubtask();
            int first = (round * SUBTASKS + subtask) * PARTITIONS;
            for (int partition = 0; partition < PARTITIONS; partition++) {
                output.collect(new StreamRecord<>(first + partition));
            }
            round++;
        }
    }
}
