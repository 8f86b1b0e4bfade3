package upstream.node;

import java.util.Collections;
import java.util.List;
import java.util.Properties;
import java.util.concurrent.CompletableFuture;
import java.util.function.Function;
import kafka.server.KafkaConfig;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.common.KafkaFuture;
import org.apache.kafka.common.acl.AclBinding;
import org.apache.kafka.common.acl.AclBindingFilter;
import org.apache.kafka.common.internals.Plugin;
import org.apache.kafka.metadata.authorizer.StandardAcl;
import org.apache.kafka.server.authorizer.AclCreateResult;
import org.apache.kafka.server.authorizer.AclDeleteResult;
import org.apache.kafka.server.authorizer.Authorizer;
import scala.Option;
import upstream.patches.Logins;

/** Lists a node's ACLs from its metadata, and changes them with requests to the controller. */
record AuthorizerStandIn(NodeProcess node) implements Proxies.Handler {
    private static final String PROPERTY = "authorizer.class.name";

    static Option<Plugin<Authorizer>> plugin(NodeProcess node, KafkaConfig config) {
        if (config.originals().getOrDefault(PROPERTY, "").equals("")) {
            return Option.empty();
        }
        return Option.apply(Plugin.wrapInstance(Proxies.of(Authorizer.class, new AuthorizerStandIn(node)), null, PROPERTY));
    }

    @Override
    @SuppressWarnings("unchecked")
    public Object call(String method, Class<?> returnType, Object[] args) throws Exception {
        return switch (method) {
            case "acls" -> node.image().acls().acls().values().stream()
                    .map(StandardAcl::toBinding)
                    .filter(((AclBindingFilter) args[0])::matches)
                    .toList();
            case "createAcls" -> {
                var acls = (List<AclBinding>) args[1];
                change(admin -> admin.createAcls(acls).all());
                yield Collections.nCopies(acls.size(), CompletableFuture.completedFuture(AclCreateResult.SUCCESS));
            }
            case "deleteAcls" -> {
                var filters = (List<AclBindingFilter>) args[1];
                change(admin -> admin.deleteAcls(filters).all());
                yield Collections.nCopies(filters.size(), CompletableFuture.completedFuture(new AclDeleteResult(List.of())));
            }
            default -> Proxies.UNSUPPORTED;
        };
    }

    private void change(Function<Admin, KafkaFuture<?>> request) throws Exception {
        Properties properties = Logins.forListener("CONTROLLER", new Properties());
        properties.put("bootstrap.controllers", "localhost:" + node.listeners.port("CONTROLLER"));
        try (Admin admin = Admin.create(properties)) {
            request.apply(admin).get();
        }
        NodeProcess.awaitMetadata();
    }
}
