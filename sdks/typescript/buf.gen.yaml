version: v2
clean: true
inputs:
  - directory: ../../proto
    paths:
      - ../../proto/dwell
plugins:
  - local: node_modules/.bin/protoc-gen-ts_proto
    out: src/generated
    strategy: all
    opt:
      - env=node
      # Revisions and backup IDs use all 64 bits.
      - forceLong=bigint
      - importSuffix=.js
      - outputServices=grpc-js
      - outputJsonMethods=false
      - useExactTypes=false
      - removeEnumPrefix=true
      - outputIndex=true
