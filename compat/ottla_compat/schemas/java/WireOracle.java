import com.squareup.wire.schema.Location;
import com.squareup.wire.schema.internal.parser.EnumElement;
import com.squareup.wire.schema.internal.parser.FieldElement;
import com.squareup.wire.schema.internal.parser.GroupElement;
import com.squareup.wire.schema.internal.parser.MessageElement;
import com.squareup.wire.schema.internal.parser.OneOfElement;
import com.squareup.wire.schema.internal.parser.OptionElement;
import com.squareup.wire.schema.internal.parser.ProtoFileElement;
import com.squareup.wire.schema.internal.parser.ProtoParser;
import com.squareup.wire.schema.internal.parser.TypeElement;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeSet;

/** Square's Wire, with which Confluent's Java client parses the text of a Protobuf schema. */
final class WireOracle {
    /**
     * Returns the `messages` of a text, and the `strings` of its options and defaults. Wire reads some
     * escapes differently from protoc, so a text can be right for only one of them.
     */
    static Map<String, Object> describe(String text) {
        ProtoFileElement file = ProtoParser.Companion.parse(Location.get("schema.proto"), text);

        Set<String> strings = new TreeSet<>();
        addStrings(List.of(file.getOptions(), file.getTypes()), strings);
        return Map.of("messages", declarations(file.getTypes()), "strings", strings);
    }

    private static List<Declaration> declarations(List<TypeElement> types) {
        List<Declaration> found = new ArrayList<>();
        for (TypeElement type : types) {
            if (type instanceof MessageElement) {
                var optionNames = type.getOptions().stream().map(OptionElement::getName);
                boolean isMapEntry = optionNames.anyMatch("map_entry"::equals);
                found.add(new Declaration(type.getName(), isMapEntry, declarations(type.getNestedTypes())));
            }
        }
        return found;
    }

    private static void addStrings(Object element, Set<String> strings) {
        if (element instanceof String string) {
            strings.add(string);
        } else if (element instanceof List<?> list) {
            list.forEach(item -> addStrings(item, strings));
        } else if (element instanceof Map<?, ?> aggregate) {
            aggregate.values().forEach(value -> addStrings(value, strings));
        } else if (element instanceof MessageElement message) {
            addStrings(List.of(message.getOptions(), message.getFields(), message.getNestedTypes()), strings);
            addStrings(List.of(message.getOneOfs(), message.getGroups()), strings);
        } else if (element instanceof OneOfElement oneOf) {
            addStrings(List.of(oneOf.getOptions(), oneOf.getFields(), oneOf.getGroups()), strings);
        } else if (element instanceof GroupElement group) {
            addStrings(group.getFields(), strings);
        } else if (element instanceof EnumElement enumeration) {
            addStrings(enumeration.getOptions(), strings);
            enumeration.getConstants().forEach(constant -> addStrings(constant.getOptions(), strings));
        } else if (element instanceof FieldElement field) {
            addStrings(field.getOptions(), strings);
            if (field.getType().equals("string") || field.getType().equals("bytes")) {
                addStrings(field.getDefaultValue(), strings);
            }
        } else if (element instanceof OptionElement option) {
            // Wire also keeps a number, a boolean or an enum constant as a `String`, in its spelling.
            switch (option.getKind()) {
                case NUMBER, BOOLEAN, ENUM -> {}
                default -> addStrings(option.getValue(), strings);
            }
        }
    }
}
