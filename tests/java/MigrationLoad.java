import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.time.Duration;
import java.util.ArrayList;
import java.util.BitSet;
import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.Properties;
import java.util.Set;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.atomic.AtomicLongArray;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.AlterConfigOp;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.clients.admin.ListTopicsOptions;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.CommitFailedException;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.ElectionType;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.errors.InvalidTxnStateException;
import org.apache.kafka.common.errors.ProducerFencedException;
import org.apache.kafka.common.errors.RebalanceInProgressException;
import org.apache.kafka.common.serialization.LongDeserializer;
import org.apache.kafka.common.serialization.LongSerializer;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.errors.StreamsUncaughtExceptionHandler.StreamThreadExceptionResponse;
import org.apache.kafka.streams.kstream.Consumed;
import org.apache.kafka.streams.kstream.Materialized;
import org.apache.kafka.streams.kstream.Produced;
import org.apache.kafka.streams.state.Stores;

/**
 * A pipeline that must deliver each record exactly once while the nodes of a cluster are replaced.
 *
 * <p>An idempotent producer writes 0, 1, 2, ... to each partition of "in". Three groups, of both protocols, read it and commit their
 * offsets. Three transactional members of another group copy it to "out" and abort every fifth transaction, and a fifth group reads that.
 * With three partitions in each internal topic, every broker coordinates a transactional id and a group.
 *
 * <p>A share group reads "in" too. An application in a streams group counts its records into "counts", which a sixth group reads.
 *
 * <p>Usage: MigrationLoad BOOTSTRAP STATE_DIRECTORY. It reads commands from stdin, and prints a line that starts with "done" for each:
 * "transact", "share" and "stream" start those parts, "progress" waits until new records have passed through every partition, "elect" moves
 * each partition to its preferred leader, and "finish" drains the pipeline and reads "in" and "out" again. A violation or a fatal client
 * error ends the process with status 1.
 */
public class MigrationLoad {
    static final int PARTITIONS = 3;
    static final Duration POLL = Duration.ofMillis(200);
    static final Duration TIMEOUT = Duration.ofSeconds(90);

    static String bootstrap;
    static volatile boolean producing = true;
    /** The number of acknowledged records in each partition of "in". */
    static final AtomicLongArray acknowledged = new AtomicLongArray(PARTITIONS);
    /** For each reading group, the number of records that it has read from each partition. */
    static final List<AtomicLongArray> read = new ArrayList<>();
    static final AtomicLong commits = new AtomicLong(), aborts = new AtomicLong(), replacedProducers = new AtomicLong();

    public static void main(String[] arguments) throws Exception {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> fail(error));
        bootstrap = arguments[0];
        Admin admin = Admin.create(config());
        admin.createTopics(List.of(new NewTopic("in", PARTITIONS, (short) 3), new NewTopic("out", PARTITIONS, (short) 3))).all().get();
        Thread source = spawn(MigrationLoad::produce);
        for (int i = 0; i < 3; i++) startReader("in", "reader-" + i, i == 0 ? "consumer" : "classic");
        BufferedReader commands = new BufferedReader(new InputStreamReader(System.in));
        for (String command; (command = commands.readLine()) != null; ) {
            switch (command) {
                case "transact" -> {
                    List.of("copier-0", "copier-1", "copier-2").forEach(id -> spawn(() -> copy(id)));
                    startReader("out", "reader-3", "classic");
                }
                case "share" -> startShareGroup(admin);
                case "stream" -> startStreamsGroup(admin, arguments[1]);
                case "progress" -> awaitRead(2);
                case "elect" -> await("the preferred replicas to lead", () -> electPreferred(admin));
                case "finish" -> {
                    producing = false;
                    source.join();
                    awaitRead(0);
                    verify("in");
                    verify("out");
                    for (AtomicLongArray counts : read) {
                        if (!counts.toString().equals(acknowledged.toString())) throw new AssertionError("read " + read + " of " + acknowledged);
                    }
                }
                default -> throw new IllegalArgumentException(command);
            }
            System.out.printf("done: records %s, %d commits, %d aborts%n", acknowledged, commits.get(), aborts.get());
        }
        Runtime.getRuntime().halt(0);
    }

    static Void produce() throws InterruptedException {
        try (KafkaProducer<Long, Long> producer = new KafkaProducer<>(config(), new LongSerializer(), new LongSerializer())) {
            for (long value = 0; producing; value++) {
                for (int i = 0; i < PARTITIONS; i++) {
                    int partition = i;
                    producer.send(new ProducerRecord<>("in", partition, (long) partition, value), (metadata, error) -> {
                        if (error != null) fail(error);
                        acknowledged.incrementAndGet(partition);
                    });
                }
                Thread.sleep(100);
            }
        }
        return null;
    }

    static Void copy(String id) throws InterruptedException {
        KafkaConsumer<Long, Long> consumer = consumer("group.id", "copiers", "group.protocol", "consumer");
        KafkaProducer<Long, Long> producer = transactionalProducer(id);
        consumer.subscribe(List.of("in"));
        for (long attempt = 1; ; ) {
            ConsumerRecords<Long, Long> records = consumer.poll(POLL);
            if (records.isEmpty()) continue;
            boolean committed = false;
            producer.beginTransaction();
            try {
                for (var record : records) producer.send(new ProducerRecord<>("out", record.partition(), null, record.value()));
                producer.sendOffsetsToTransaction(records.nextOffsets(), consumer.groupMetadata());
                // The transaction stays open for most of the time, so that a stopping node leaves some behind.
                Thread.sleep(200);
                if (attempt++ % 5 != 0) {
                    producer.commitTransaction();
                    committed = true;
                }
            } catch (KafkaException error) {
                // If the error is fatal, the abort throws too.
                System.err.println(id + " aborts: " + error + ", caused by " + error.getCause());
            }
            if (committed) {
                commits.incrementAndGet();
                continue;
            }
            try {
                producer.abortTransaction();
            } catch (KafkaException error) {
                failUnlessFromDeposedCoordinator(error);
                producer.close(Duration.ZERO);
                producer = transactionalProducer(id);
            }
            aborts.incrementAndGet();
            // The position comes from the coordinator, so a wrong offset there loses or repeats records.
            consumer.committed(consumer.assignment()).forEach((partition, offset) -> consumer.seek(partition, offset == null ? 0 : offset.offset()));
        }
    }

    static KafkaProducer<Long, Long> transactionalProducer(String id) {
        KafkaProducer<Long, Long> producer = new KafkaProducer<>(config("transactional.id", id), new LongSerializer(), new LongSerializer());
        producer.initTransactions();
        return producer;
    }

    /**
     * Until a deposed coordinator has unloaded its partition, Kafka's TransactionCoordinator.endTransaction decides from the outdated state. It
     * rejects a transaction that began at its successor with one of two fatal errors. That is rare, so a third one fails the test.
     */
    static void failUnlessFromDeposedCoordinator(Throwable error) {
        boolean matches = Stream.iterate(error, Objects::nonNull, Throwable::getCause)
            .anyMatch(cause -> cause instanceof ProducerFencedException || cause instanceof InvalidTxnStateException);
        if (!matches || replacedProducers.incrementAndGet() > 2) fail(error);
    }

    static void startShareGroup(Admin admin) throws Exception {
        AlterConfigOp fromStart = new AlterConfigOp(new ConfigEntry("share.auto.offset.reset", "earliest"), AlterConfigOp.OpType.SET);
        admin.incrementalAlterConfigs(Map.of(new ConfigResource(ConfigResource.Type.GROUP, "queue"), List.of(fromStart))).all().get();
        AtomicLongArray counts = new AtomicLongArray(PARTITIONS);
        read.add(counts);
        spawn(() -> consumeQueue(counts));
    }

    /** Every record must arrive, in any order, and never again after its acknowledgement has succeeded. */
    static Void consumeQueue(AtomicLongArray counts) throws InterruptedException {
        KafkaShareConsumer<Long, Long> consumer = new KafkaShareConsumer<>(config("group.id", "queue"), new LongDeserializer(), new LongDeserializer());
        consumer.subscribe(List.of("in"));
        Map<Integer, BitSet> delivered = new HashMap<>(), accepted = new HashMap<>();
        while (true) {
            ConsumerRecords<Long, Long> records = consumer.poll(POLL);
            if (records.isEmpty()) continue;
            for (ConsumerRecord<Long, Long> record : records) {
                if (accepted.computeIfAbsent(record.partition(), partition -> new BitSet()).get(record.value().intValue())) {
                    throw new AssertionError("the share group received an accepted record again: " + record);
                }
                BitSet values = delivered.computeIfAbsent(record.partition(), partition -> new BitSet());
                values.set(record.value().intValue());
                counts.set(record.partition(), values.nextClearBit(0));
            }
            consumer.commitSync().forEach((partition, error) -> {
                if (error.isPresent()) return;
                records.records(partition.topicPartition()).forEach(record -> accepted.get(record.partition()).set(record.value().intValue()));
            });
            Thread.sleep(200);
        }
    }

    /** The key of a record is its partition, so an exact count writes 0, 1, 2, ... to the same partition of "counts". */
    static void startStreamsGroup(Admin admin, String stateDirectory) throws Exception {
        admin.createTopics(List.of(new NewTopic("counts", PARTITIONS, (short) 3))).all().get();
        StreamsBuilder builder = new StreamsBuilder();
        builder.stream("in", Consumed.with(Serdes.Long(), Serdes.Long()))
            .groupByKey()
            .count(Materialized.<Long, Long>as(Stores.inMemoryKeyValueStore("totals")).withCachingDisabled())
            .toStream()
            .mapValues(count -> count - 1)
            .to("counts", Produced.with(Serdes.Long(), Serdes.Long(), (topic, key, value, partitions) -> Optional.of(Set.of(key.intValue()))));
        Properties properties = new Properties();
        properties.putAll(config("application.id", "counter", "group.protocol", "streams", "state.dir", stateDirectory, "num.stream.threads", "2",
            "processing.guarantee", "exactly_once_v2", "commit.interval.ms", "500", "replication.factor", "3"));
        KafkaStreams streams = new KafkaStreams(builder.build(), properties);
        streams.setUncaughtExceptionHandler(error -> {
            failUnlessFromDeposedCoordinator(error);
            return StreamThreadExceptionResponse.REPLACE_THREAD;
        });
        streams.start();
        startReader("counts", "reader-4", "classic");
    }

    static void startReader(String topic, String group, String protocol) {
        AtomicLongArray counts = new AtomicLongArray(PARTITIONS);
        read.add(counts);
        spawn(() -> consume(topic, group, protocol, counts));
    }

    static Void consume(String topic, String group, String protocol, AtomicLongArray counts) throws InterruptedException {
        KafkaConsumer<Long, Long> consumer = consumer("group.id", group, "group.protocol", protocol);
        consumer.subscribe(List.of(topic));
        Map<TopicPartition, OffsetAndMetadata> committed = new HashMap<>();
        long[] nextOffsets = new long[PARTITIONS];
        while (true) {
            ConsumerRecords<Long, Long> records = consumer.poll(POLL);
            if (records.isEmpty()) continue;
            for (ConsumerRecord<Long, Long> record : records) {
                // After a rebalance the group resumes at its last commit.
                if (record.offset() < nextOffsets[record.partition()]) continue;
                nextOffsets[record.partition()] = record.offset() + 1;
                expect(record, counts.getAndIncrement(record.partition()));
            }
            Map<TopicPartition, OffsetAndMetadata> stored = consumer.committed(committed.keySet());
            committed.forEach((partition, offset) -> {
                if (stored.get(partition) == null || stored.get(partition).offset() < offset.offset()) {
                    throw new AssertionError(group + " committed " + offset + " for " + partition + ", but has " + stored.get(partition));
                }
            });
            try {
                consumer.commitSync(records.nextOffsets());
                committed.putAll(records.nextOffsets());
            } catch (CommitFailedException | RebalanceInProgressException error) {
                System.err.println(group + " rejoins: " + error);
            }
            Thread.sleep(200);
        }
    }

    /** Waits until every group has read the records acknowledged so far, and `more` in each partition. */
    static void awaitRead(long more) throws Exception {
        long[] wanted = IntStream.range(0, PARTITIONS).mapToLong(i -> acknowledged.get(i) + more).toArray();
        for (int i = 0; i < PARTITIONS; i++) {
            int partition = i;
            await(wanted[i] + " records in partition " + i, () -> read.stream().allMatch(counts -> counts.get(partition) >= wanted[partition]));
        }
    }

    static boolean electPreferred(Admin admin) throws InterruptedException {
        try {
            admin.electLeaders(ElectionType.PREFERRED, null).partitions().get();
            Set<String> topics = admin.listTopics(new ListTopicsOptions().listInternal(true)).names().get();
            return admin.describeTopics(topics).allTopicNames().get().values().stream()
                .flatMap(topic -> topic.partitions().stream())
                .allMatch(partition -> partition.replicas().get(0).equals(partition.leader()));
        } catch (ExecutionException error) {
            System.err.println("the election failed: " + error);
            return false;
        }
    }

    /** Reads a topic from its start. It must hold each acknowledged record once, and nothing else. */
    static void verify(String topic) throws Exception {
        try (KafkaConsumer<Long, Long> consumer = consumer()) {
            Collection<TopicPartition> partitions = new ArrayList<>();
            for (int i = 0; i < PARTITIONS; i++) partitions.add(new TopicPartition(topic, i));
            consumer.assign(partitions);
            Map<TopicPartition, Long> ends = consumer.endOffsets(partitions);
            long[] counts = new long[PARTITIONS];
            await("the end of " + topic, () -> {
                consumer.poll(POLL).forEach(record -> expect(record, counts[record.partition()]++));
                return partitions.stream().allMatch(p -> consumer.position(p) >= ends.get(p) && counts[p.partition()] >= acknowledged.get(p.partition()));
            });
            for (int i = 0; i < PARTITIONS; i++) {
                if (counts[i] != acknowledged.get(i)) throw new AssertionError(topic + "-" + i + " has " + counts[i] + " records, not " + acknowledged.get(i));
            }
        }
    }

    static void expect(ConsumerRecord<Long, Long> record, long value) {
        if (record.value() != value) {
            throw new AssertionError(record.topic() + "-" + record.partition() + " has " + record.value() + " instead of " + value + " at offset " + record.offset());
        }
    }

    static void await(String what, Callable<Boolean> condition) throws Exception {
        long deadline = System.nanoTime() + TIMEOUT.toNanos();
        while (!condition.call()) {
            if (System.nanoTime() > deadline) throw new AssertionError("timed out waiting for " + what + "; acknowledged " + acknowledged + ", read " + read);
            Thread.sleep(50);
        }
    }

    static KafkaConsumer<Long, Long> consumer(String... pairs) {
        Map<String, Object> config = config(pairs);
        config.putAll(Map.of("isolation.level", "read_committed", "enable.auto.commit", "false", "auto.offset.reset", "earliest"));
        return new KafkaConsumer<>(config, new LongDeserializer(), new LongDeserializer());
    }

    static Map<String, Object> config(String... pairs) {
        Map<String, Object> config = new HashMap<>(Map.of("bootstrap.servers", bootstrap, "retry.backoff.max.ms", "300", "reconnect.backoff.max.ms", "300"));
        for (int i = 0; i < pairs.length; i += 2) config.put(pairs[i], pairs[i + 1]);
        return config;
    }

    static Thread spawn(Callable<Void> task) {
        Thread thread = new Thread(() -> {
            try {
                task.call();
            } catch (Exception error) {
                fail(error);
            }
        });
        thread.start();
        return thread;
    }

    static void fail(Throwable error) {
        // Some of Kafka's exceptions have no stack trace, and the test looks for one.
        new AssertionError(error).printStackTrace();
        Runtime.getRuntime().halt(1);
    }
}
