package upstream.patches;

import java.util.List;
import javassist.CtClass;
import javassist.CtField;
import javassist.CtMethod;
import javassist.Modifier;
import kafka.server.SharedServer;
import upstream.node.StandIns;

/**
 * Makes BrokerServer and ControllerServer, which all of Kafka's harnesses use, handles of a Trialog
 * process. The two roles of a combined node have one SharedServer, so that holds the process.
 */
public final class Servers {
    /** Accessors of what the constructors have stored, and the methods that Scala generates. */
    private static final String KEPT =
            "config|sharedServer|clusterId|time|logContext|logger.*|logIdent.*|socketServerFirstBoundPortFuture|bootstrapMetadata|.*\\$.*";

    public static StandIns standIns(SharedServer server) throws Exception {
        var field = SharedServer.class.getField("standIns");
        synchronized (server) {
            if (field.get(server) == null) {
                field.set(server, new StandIns(server));
            }
            return (StandIns) field.get(server);
        }
    }

    /** False while a server calls its own accessors, as its constructor does. */
    public static boolean isCalledByTest() {
        var caller = StackWalker.getInstance().walk(frames -> frames.skip(2).findFirst()).orElseThrow();
        return !caller.getClassName().matches("kafka.server.(BrokerServer|ControllerServer|KafkaBroker)");
    }

    static void patch(Patcher patcher) throws Exception {
        CtClass shared = patcher.load("kafka.server.SharedServer");
        shared.addField(CtField.make("public Object standIns;", shared));
        patcher.edit(shared.getName(), "loader|raftManager", method -> method.setBody(delegation("this", method)));
        for (String type : List.of("kafka.server.BrokerServer", "kafka.server.ControllerServer")) {
            patcher.edit(type, ".*", method -> {
                int modifiers = method.getModifiers();
                if (Modifier.isPublic(modifiers) && !Modifier.isStatic(modifiers) && !method.getName().matches(KEPT)) {
                    method.insertBefore("if (Servers.isCalledByTest()) " + delegation("sharedServer()", method));
                }
            });
        }
        patcher.allowSubclasses("org.apache.kafka.raft.KafkaRaftClient");
        patcher.replaceCalls("org.apache.kafka.common.test.PreboundSocketFactoryManager", ".*openServerSocket",
                "$_ = $proceed($1, new java.net.InetSocketAddress(Listeners.nextPort()), $3, $4);");
    }

    private static String delegation(String shared, CtMethod method) {
        return "return ($r) Servers.standIns(%s).callServer(this, \"%s\", $type, $args);".formatted(shared, method.getName());
    }
}
