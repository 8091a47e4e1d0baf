import java.util.List;

/** A message and its nested ones, in the order in which a parser lists them. */
record Declaration(String name, boolean mapEntry, List<Declaration> nested) {}
