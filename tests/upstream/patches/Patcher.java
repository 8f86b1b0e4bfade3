package upstream.patches;

import java.nio.file.Path;
import java.util.LinkedHashSet;
import java.util.Set;
import javassist.*;
import javassist.expr.ExprEditor;
import javassist.expr.MethodCall;

/**
 * Writes edited copies of Kafka's classes, which precede its jars on the class path. Those in
 * "harness" also work with Kafka's servers; those in "servers" substitute Trialog.
 *
 * <p>Methods are selected by regular expressions. In Javassist's snippets, $1 is the first argument,
 * $$ all of them, $0 the receiver and $_ the result.
 */
public final class Patcher {
    interface Edit {
        void apply(CtMethod method) throws Exception;
    }

    private final ClassPool pool = ClassPool.getDefault();
    private final Set<CtClass> edited = new LinkedHashSet<>();

    public static void main(String[] args) throws Exception {
        var patcher = new Patcher();
        for (String name : new String[] {"node", "patches", "runner"}) {
            patcher.pool.importPackage("upstream." + name);
        }
        Isolation.patch(patcher);
        Clusters.patch(patcher);
        RsaKeys.patch(patcher);
        patcher.write(Path.of(args[0], "harness"));
        Servers.patch(patcher);
        Logins.patch(patcher);
        Meters.patch(patcher);
        Differences.patch(patcher);
        Wording.patch(patcher);
        patcher.write(Path.of(args[0], "servers"));
    }

    CtClass load(String type) throws NotFoundException {
        return pool.get(type);
    }

    /** Fails if no method matches, as after a rename in a new release of Kafka. */
    void edit(String type, String methods, Edit edit) throws Exception {
        boolean isFound = false;
        for (CtMethod method : load(type).getDeclaredMethods()) {
            if (method.getName().matches(methods) && !Modifier.isAbstract(method.getModifiers())) {
                edit.apply(method);
                isFound = true;
            }
        }
        if (!isFound) {
            throw new NotFoundException(type + "#" + methods);
        }
        edited.add(load(type));
    }

    /** Selects methods by what they call, because lambdas have no stable names. */
    void editCallers(String type, String callees, Edit edit) throws Exception {
        edit(type, ".*", method -> {
            var called = new LinkedHashSet<String>();
            method.instrument(new ExprEditor() {
                @Override
                public void edit(MethodCall call) {
                    called.add(call.getMethodName());
                }
            });
            if (called.stream().anyMatch(name -> name.matches(callees))) {
                edit.apply(method);
            }
        });
    }

    void allowSubclasses(String name) throws NotFoundException {
        CtClass type = load(name);
        type.setModifiers(Modifier.clear(type.getModifiers(), Modifier.FINAL));
        edited.add(type);
    }

    void replace(String type, String methods, String body) throws Exception {
        edit(type, methods, method -> method.setBody("{" + body + "}"));
    }

    void prepend(String type, String methods, String code) throws Exception {
        edit(type, methods, method -> method.insertBefore(code));
    }

    void append(String type, String methods, String code) throws Exception {
        edit(type, methods, method -> method.insertAfter(code));
    }

    /** Replaces a class's calls of CLASS.METHOD. In the code, %s is the name of that method. */
    void replaceCalls(String type, String callees, String code) throws Exception {
        edit(type, ".*", method -> method.instrument(new ExprEditor() {
            @Override
            public void edit(MethodCall call) throws CannotCompileException {
                if ((call.getClassName() + "." + call.getMethodName()).matches(callees)) {
                    call.replace(code.formatted(call.getMethodName()));
                }
            }
        }));
    }

    private void write(Path directory) throws Exception {
        for (CtClass type : edited) {
            type.writeFile(directory.toString());
            type.defrost();
        }
        edited.clear();
    }
}
