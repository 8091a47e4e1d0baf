package adapter;

import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Method;
import java.util.function.Supplier;
import javassist.util.proxy.Proxy;
import javassist.util.proxy.ProxyFactory;
import org.objenesis.ObjenesisHelper;

/** Instances of Kafka's classes and interfaces whose methods another object implements. */
final class StandIn {
    private StandIn() {}

    /**
     * Returns a {@code type} that forwards each call to the public method of {@code view} with the same name
     * and parameters. If there is none, the call throws {@link NeedsInternals}.
     */
    static <T> T of(Class<T> type, Object view) {
        return forwardingTo(type, () -> view);
    }

    /** Like {@link #of}, but asks {@code views} for the receiver of each call. */
    static <T> T forwardingTo(Class<T> type, Supplier<?> views) {
        var factory = new ProxyFactory();
        if (type.isInterface()) {
            factory.setInterfaces(new Class<?>[] {type});
        } else {
            factory.setSuperclass(type);
        }

        // Objenesis skips the constructor, which would start a real part of a server.
        var standIn = (Proxy) ObjenesisHelper.newInstance(factory.createClass());
        standIn.setHandler((self, method, original, arguments) -> {
            if (method.getDeclaringClass() == Object.class) {
                return original.invoke(self, arguments);
            }
            return call(type, views.get(), method, arguments);
        });
        return type.cast(standIn);
    }

    private static Object call(Class<?> type, Object view, Method method, Object[] arguments)
            throws Throwable {
        try {
            return view.getClass()
                    .getMethod(method.getName(), method.getParameterTypes())
                    .invoke(view, arguments);
        } catch (NoSuchMethodException missing) {
            throw new NeedsInternals(type.getSimpleName() + "." + method.getName());
        } catch (InvocationTargetException failed) {
            throw failed.getCause();
        }
    }
}
