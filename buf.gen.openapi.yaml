# Generates the OpenAPI document of the REST API. `make gen` runs it.
version: v2
inputs:
  - directory: .
    paths:
      - proto/carillon/v1
plugins:
  - local: ["go", "run", "./rpc/openapi/gen"]
    out: rpc/openapi
    strategy: all
