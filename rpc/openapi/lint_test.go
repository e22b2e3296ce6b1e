package openapi_test

import (
	"encoding/json"
	"fmt"
	"os"
	"testing"
)

// Linters such as Redocly enforce these rules of OpenAPI 3.0, which the validator of the other tests lets pass.
func TestNullableHasATypeAndAReferenceHasNoSiblings(t *testing.T) {
	text, err := os.ReadFile("openapi.json")
	if err != nil {
		t.Fatal(err)
	}
	var doc any
	if err := json.Unmarshal(text, &doc); err != nil {
		t.Fatal(err)
	}
	var check func(path string, value any)
	check = func(path string, value any) {
		switch v := value.(type) {
		case []any:
			for i, item := range v {
				check(fmt.Sprint(path, "/", i), item)
			}
		case map[string]any:
			if v["nullable"] != nil && v["type"] == nil || v["$ref"] != nil && len(v) > 1 {
				t.Errorf("%s is %v", path, v)
			}
			for key, item := range v {
				check(path+"/"+key, item)
			}
		}
	}
	check("#", doc)
}
