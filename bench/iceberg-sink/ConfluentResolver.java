import com.fasterxml.jackson.databind.ObjectMapper;
import io.apicurio.registry.resolver.ParsedSchemaImpl;
import io.apicurio.registry.resolver.SchemaLookupResult;
import io.apicurio.registry.resolver.SchemaParser;
import io.apicurio.registry.resolver.SchemaResolver;
import io.apicurio.registry.resolver.data.Record;
import io.apicurio.registry.resolver.strategy.ArtifactReference;
import io.apicurio.registry.resolver.strategy.ArtifactReferenceResolverStrategy;
import io.apicurio.registry.rest.client.RegistryClient;
import java.io.IOException;
import java.io.InputStream;
import java.io.UncheckedIOException;
import java.net.URI;
import java.util.HashMap;
import java.util.Map;
import org.apache.avro.Schema;

/**
 * Gives Apicurio's Avro converter the schemas of a registry with Confluent's API. The converter can read Confluent's
 * framing, but its own resolver needs Apicurio's API. Each schema is requested once.
 */
public final class ConfluentResolver implements SchemaResolver<Schema, Object> {
    private final Map<Long, SchemaLookupResult<Schema>> schemasById = new HashMap<>();
    private String registryUrl;
    private SchemaParser<Schema, Object> parser;

    @Override
    public void configure(Map<String, ?> configs, SchemaParser<Schema, Object> parser) {
        this.registryUrl = (String) configs.get("apicurio.registry.url");
        this.parser = parser;
    }

    @Override
    public SchemaLookupResult<Schema> resolveSchemaByArtifactReference(ArtifactReference reference) {
        return schemasById.computeIfAbsent(reference.getGlobalId(), this::fetch);
    }

    private SchemaLookupResult<Schema> fetch(long id) {
        try (InputStream response = URI.create(registryUrl + "/schemas/ids/" + id).toURL().openStream()) {
            String text = new ObjectMapper().readTree(response).get("schema").asText();
            var schema = new ParsedSchemaImpl<Schema>().setParsedSchema(new Schema.Parser().parse(text));
            return SchemaLookupResult.<Schema>builder().globalId(id).parsedSchema(schema).build();
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }

    @Override
    public SchemaLookupResult<Schema> resolveSchema(Record<Object> record) {
        throw new UnsupportedOperationException("a sink serializes no records");
    }

    @Override
    public SchemaParser<Schema, Object> getSchemaParser() {
        return parser;
    }

    @Override
    public void setClient(RegistryClient client) {}

    @Override
    public void setArtifactResolverStrategy(ArtifactReferenceResolverStrategy<Schema, Object> strategy) {}

    @Override
    public void reset() {
        schemasById.clear();
    }

    @Override
    public void close() {}
}
