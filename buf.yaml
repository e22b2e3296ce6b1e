version: v2
modules:
  - path: proto
lint:
  use:
    - STANDARD
    - COMMENTS
  except:
    - COMMENT_FIELD
    - COMMENT_ENUM_VALUE
    - COMMENT_ONEOF
  ignore:
    - proto/google
  ignore_only:
    COMMENTS:
      - proto/carillon/storage
breaking:
  use:
    - FILE
  ignore:
    - proto/google
  # Nodes only exchange the binary encoding, so a field between them may go if its number is reserved. integration/compat checks that.
  ignore_only:
    FIELD_NO_DELETE:
      - proto/carillon/cluster
