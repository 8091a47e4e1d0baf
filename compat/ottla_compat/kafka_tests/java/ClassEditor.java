package adapter;

import java.io.IOException;
import java.util.Arrays;
import java.util.HashSet;
import java.util.List;
import java.util.Set;
import javassist.CannotCompileException;
import javassist.ClassPool;
import javassist.CtClass;
import javassist.CtMethod;
import javassist.Modifier;
import javassist.NotFoundException;
import javassist.bytecode.AccessFlag;

/** Changes classes of the class path with Javassist, in whose code {@code $1} is the first argument. */
final class ClassEditor {
    private final ClassPool pool = new ClassPool(true);
    private final Set<CtClass> changed = new HashSet<>();

    /** Returns the methods of {@code type} that its source declares, for the caller to change. */
    List<CtMethod> methods(String type) throws NotFoundException {
        CtClass edited = pool.get(type);
        changed.add(edited);
        return Arrays.stream(edited.getDeclaredMethods())
                .filter(method -> (method.getMethodInfo().getAccessFlags() & AccessFlag.BRIDGE) == 0)
                .toList();
    }

    /** Returns the one method with this name and number of parameters. */
    CtMethod method(String type, String name, int parameterCount) throws NotFoundException {
        for (CtMethod method : methods(type)) {
            if (method.getName().equals(name) && method.getParameterTypes().length == parameterCount) {
                return method;
            }
        }
        throw new NotFoundException(type + "." + name + " with " + parameterCount + " parameters");
    }

    void replace(String type, String name, int parameterCount, String code)
            throws NotFoundException, CannotCompileException {
        method(type, name, parameterCount).setBody("{" + code + "}");
    }

    /** Returns {@code true} for a public instance method that takes nothing and returns an object. */
    static boolean isAccessor(CtMethod method) throws NotFoundException {
        return Modifier.isPublic(method.getModifiers())
                && !Modifier.isStatic(method.getModifiers())
                && !method.getName().contains("$")
                && method.getParameterTypes().length == 0
                && !method.getReturnType().isPrimitive();
    }

    void allowSubclasses(String type) throws NotFoundException {
        CtClass edited = pool.get(type);
        changed.add(edited);
        edited.setModifiers(Modifier.clear(edited.getModifiers(), Modifier.FINAL));
    }

    /** Returns an empty class that replaces {@code type}. */
    CtClass redefine(String type) {
        CtClass empty = pool.makeClass(type);
        changed.add(empty);
        return empty;
    }

    void write(String directory) throws CannotCompileException, IOException {
        for (CtClass type : changed) {
            type.writeFile(directory);
        }
    }
}
