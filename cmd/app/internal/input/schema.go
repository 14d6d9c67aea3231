package input

import (
	"bytes"
	"errors"
	"fmt"

	"github.com/santhosh-tekuri/jsonschema/v6"

	"github.com/millrace-go/millrace/internal/format/usertext"
)

// Schema checks payloads against a JSON Schema.
type Schema struct{ schema *jsonschema.Schema }

// maxSchema bounds the file of a JSON Schema, in bytes.
const maxSchema = 16 << 20

// ReadSchema compiles a JSON Schema. It never fetches referenced documents.
func ReadSchema(name string) (*Schema, error) {
	text, err := usertext.ReadFile(name, maxSchema)
	if err == nil {
		err = CheckJSON(text, 1)
	}
	if err != nil {
		return nil, err
	}
	document, err := jsonschema.UnmarshalJSON(bytes.NewReader(text))
	if err != nil {
		return nil, err
	}
	const location = "schema.json"
	compiler := jsonschema.NewCompiler()
	compiler.UseLoader(noLoader{})
	if err := compiler.AddResource(location, document); err != nil {
		return nil, err
	}
	schema, err := compiler.Compile(location)
	if err != nil {
		return nil, err
	}
	return &Schema{schema}, nil
}

// Validate says where the payload violates the schema. The error does not quote the payload.
func (s *Schema) Validate(payload []byte) error {
	value, err := jsonschema.UnmarshalJSON(bytes.NewReader(payload))
	if err != nil {
		return fmt.Errorf("it is %w", CheckJSON(payload, 1))
	}
	err = s.schema.Validate(value)
	invalid, ok := errors.AsType[*jsonschema.ValidationError](err)
	if !ok {
		return err
	}
	var errs []error
	for _, unit := range invalid.BasicOutput().Errors {
		errs = append(errs, fmt.Errorf("%q breaks %q of the schema", unit.InstanceLocation, unit.KeywordLocation))
	}
	return errors.Join(errs...)
}

// noLoader refuses references to other documents.
type noLoader struct{}

func (noLoader) Load(url string) (any, error) {
	return nil, fmt.Errorf("%s is another document: put everything into one schema", url)
}
