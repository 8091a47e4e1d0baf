import com.fasterxml.jackson.databind.JsonNode;
import com.google.protobuf.AnyProto;
import com.google.protobuf.ByteString;
import com.google.protobuf.DescriptorProtos;
import com.google.protobuf.DescriptorProtos.DescriptorProto;
import com.google.protobuf.DescriptorProtos.FileDescriptorProto;
import com.google.protobuf.DescriptorProtos.FileDescriptorSet;
import com.google.protobuf.Descriptors.Descriptor;
import com.google.protobuf.Descriptors.EnumDescriptor;
import com.google.protobuf.Descriptors.FieldDescriptor;
import com.google.protobuf.Descriptors.FileDescriptor;
import com.google.protobuf.Descriptors.ServiceDescriptor;
import com.google.protobuf.DynamicMessage;
import com.google.protobuf.ExtensionRegistry;
import com.google.protobuf.Message;
import com.google.protobuf.TextFormat;
import com.google.protobuf.TimestampProto;
import com.google.protobuf.WrappersProto;
import java.io.IOException;
import java.util.ArrayList;
import java.util.Base64;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;

/**
 * protobuf-java, which links a serialized descriptor and lists its *facts*: each property of each element, by
 * the element's full name. Facts depend neither on spelling nor on the order of declarations.
 */
final class DescriptorOracle {
    private static final List<FileDescriptor> WELL_KNOWN = List.of(
            AnyProto.getDescriptor(),
            DescriptorProtos.getDescriptor(),
            TimestampProto.getDescriptor(),
            WrappersProto.getDescriptor());
    private static final TextFormat.Printer PRINTER = TextFormat.printer().emittingSingleLine(true);

    private final Map<String, FileDescriptor> files = new HashMap<>();
    private final ExtensionRegistry extensions = ExtensionRegistry.newInstance();
    private final Map<String, String> facts = new TreeMap<>();

    /** Returns the `messages` and the `facts` of a descriptor. It and its references are in base64. */
    static Map<String, Object> describe(String serialized, JsonNode references) throws Exception {
        DescriptorOracle oracle = new DescriptorOracle();
        WELL_KNOWN.forEach(file -> oracle.files.put(file.getName(), file));
        for (JsonNode reference : references) {
            oracle.link(reference.asText());
        }

        FileDescriptor file = oracle.link(serialized);
        oracle.addFile(file);
        return Map.of("messages", declarations(file.getMessageTypes()), "facts", oracle.facts);
    }

    /** Returns the only file of protoc's output, with the option that `Protoc.compile` has masked. */
    static byte[] fromProtoc(String output) throws IOException {
        var file = FileDescriptorSet.parseFrom(Base64.getDecoder().decode(output)).getFile(0).toBuilder();
        file.getMessageTypeBuilderList().forEach(DescriptorOracle::unmaskMessage);
        return file.build().toByteArray();
    }

    private static void unmaskMessage(DescriptorProto.Builder message) {
        if (message.getOptions().getNoStandardDescriptorAccessor()) {
            message.getOptionsBuilder().clearNoStandardDescriptorAccessor().setMapEntry(true);
        }
        message.getNestedTypeBuilderList().forEach(DescriptorOracle::unmaskMessage);
    }

    private static List<Declaration> declarations(List<Descriptor> messages) {
        List<Declaration> found = new ArrayList<>();
        for (Descriptor message : messages) {
            boolean isMapEntry = message.getOptions().getMapEntry();
            found.add(new Declaration(message.getName(), isMapEntry, declarations(message.getNestedTypes())));
        }
        return found;
    }

    private FileDescriptor link(String serialized) throws Exception {
        FileDescriptorProto proto = FileDescriptorProto.parseFrom(Base64.getDecoder().decode(serialized));
        var imports = proto.getDependencyList().stream().map(files::get).toArray(FileDescriptor[]::new);
        FileDescriptor file = FileDescriptor.buildFrom(proto, imports);
        files.put(file.getName(), file);

        for (FieldDescriptor extension : file.getExtensions()) {
            if (extension.getJavaType() == FieldDescriptor.JavaType.MESSAGE) {
                extensions.add(extension, DynamicMessage.getDefaultInstance(extension.getMessageType()));
            } else {
                extensions.add(extension);
            }
        }
        return file;
    }

    private void addFile(FileDescriptor file) throws IOException {
        add("file", "package", file.getPackage());
        add("file", "is proto3", file.toProto().getSyntax().equals("proto3"));
        addOptions("file", file.getOptions());
        for (FileDescriptor imported : file.getDependencies()) {
            add(imported.getName(), "is public", file.getPublicDependencies().contains(imported));
        }

        addScope(file.getMessageTypes(), file.getEnumTypes(), file.getExtensions());
        for (ServiceDescriptor service : file.getServices()) {
            addService(service);
        }
    }

    private void addScope(List<Descriptor> messages, List<EnumDescriptor> enums, List<FieldDescriptor> fields)
            throws IOException {
        for (Descriptor message : messages) {
            addMessage(message);
        }
        for (EnumDescriptor enumeration : enums) {
            addEnum(enumeration);
        }
        for (FieldDescriptor field : fields) {
            addField(field);
        }
    }

    private void addMessage(Descriptor message) throws IOException {
        String name = message.getFullName();
        addSet(name, "reserved names", message.toProto().getReservedNameList());
        addSet(name, "reserved ranges", message.toProto().getReservedRangeList());
        addSet(name, "extension ranges", message.toProto().getExtensionRangeList());
        addOptions(name, message.getOptions());

        for (FieldDescriptor field : message.getFields()) {
            addField(field);
        }
        for (var oneof : message.getRealOneofs()) {
            addSet(oneof.getFullName(), "fields", oneof.getFields());
            addOptions(oneof.getFullName(), oneof.getOptions());
        }
        addScope(message.getNestedTypes(), message.getEnumTypes(), message.getExtensions());
    }

    private void addField(FieldDescriptor field) throws IOException {
        String name = field.getFullName();
        add(name, "message", field.getContainingType().getFullName());
        add(name, "number", field.getNumber());
        add(name, "label", field.toProto().getLabel());
        add(name, "has presence", field.hasPresence());
        add(name, "JSON name", field.getJsonName());
        addOptions(name, field.getOptions());

        add(name, "type", field.getType());
        switch (field.getJavaType()) {
            case MESSAGE -> add(name, "type name", field.getMessageType().getFullName());
            case ENUM -> add(name, "type name", field.getEnumType().getFullName());
            default -> {}
        }

        if (field.hasDefaultValue()) {
            add(name, "default", field.getDefaultValue());
        }
    }

    private void addEnum(EnumDescriptor enumeration) throws IOException {
        String name = enumeration.getFullName();
        add(name, "default", enumeration.getValues().get(0).getNumber());
        addSet(name, "reserved names", enumeration.toProto().getReservedNameList());
        addSet(name, "reserved ranges", enumeration.toProto().getReservedRangeList());
        addOptions(name, enumeration.getOptions());

        for (var value : enumeration.getValues()) {
            add(value.getFullName(), "number", value.getNumber());
            addOptions(value.getFullName(), value.getOptions());
        }
    }

    private void addService(ServiceDescriptor service) throws IOException {
        addOptions(service.getFullName(), service.getOptions());

        for (var method : service.getMethods()) {
            String name = method.getFullName();
            add(name, "input", method.getInputType().getFullName());
            add(name, "output", method.getOutputType().getFullName());
            add(name, "streams", List.of(method.isClientStreaming(), method.isServerStreaming()));
            addOptions(name, method.getOptions());
        }
    }

    private void addOptions(String element, Message options) throws IOException {
        Message known = options.getParserForType().parseFrom(options.toByteString(), extensions);
        known.getAllFields().forEach((option, value) -> {
            String kind = option.isExtension() ? "custom option " : "option ";
            add(element, kind + option.getName(), PRINTER.printFieldToString(option, value));
        });
    }

    private void addSet(String element, String property, List<?> values) {
        add(element, property, values.stream().map(DescriptorOracle::show).sorted().toList());
    }

    private void add(String element, String property, Object value) {
        facts.put(element + ": " + property, show(value));
    }

    private static String show(Object value) {
        if (value instanceof Message message) {
            return PRINTER.printToString(message);
        }
        return value instanceof ByteString bytes ? TextFormat.escapeBytes(bytes) : value.toString();
    }
}
