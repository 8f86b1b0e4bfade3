package upstream.node;

import java.util.Map;
import java.util.Optional;
import java.util.concurrent.ConcurrentHashMap;
import javassist.util.proxy.Proxy;
import javassist.util.proxy.ProxyFactory;
import org.objenesis.ObjenesisHelper;
import scala.Option;
import upstream.runner.TestContext;

/** Creates objects of Kafka's types that run none of Kafka's code. */
final class Proxies {
    interface Handler {
        Object call(String method, Class<?> returnType, Object[] args) throws Exception;
    }

    /** A handler's result for a method that it cannot serve. The test then fails. */
    static final Object UNSUPPORTED = new Object();
    private static final Map<Class<?>, Class<?>> SUBCLASSES = new ConcurrentHashMap<>();

    static <T> T of(Class<T> type, Handler handler) {
        var proxy = (Proxy) ObjenesisHelper.newInstance(SUBCLASSES.computeIfAbsent(type, Proxies::subclass));
        proxy.setHandler((self, method, original, args) -> {
            if (method.getName().equals("toString")) {
                return type.getName();
            }
            Object result = supported(type, method.getName(), handler.call(method.getName(), method.getReturnType(), args));
            if (result instanceof Optional<?> optional && method.getReturnType() == Option.class) {
                return Option.apply(optional.orElse(null));
            }
            return result;
        });
        return type.cast(proxy);
    }

    static Object supported(Class<?> type, String method, Object result) {
        if (result == UNSUPPORTED) {
            throw TestContext.current().needsInternal(type.getSimpleName() + "." + method);
        }
        return result;
    }

    private static Class<?> subclass(Class<?> type) {
        var factory = new ProxyFactory();
        if (type.isInterface()) {
            factory.setInterfaces(new Class<?>[] {type});
        } else {
            factory.setSuperclass(type);
        }
        // Scala computes default arguments in methods.
        factory.setFilter(method -> method.getDeclaringClass() != Object.class && !method.getName().contains("$default$"));
        return factory.createClass();
    }
}
