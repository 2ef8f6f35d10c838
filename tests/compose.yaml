# Test servers for machines without Debian's packages; see README.md. CI does not run this file.
# The settings mirror tests/internal/servers. The servers have no real passwords, so keep their ports on loopback.
name: inbox-tests

x-healthcheck: &healthcheck
  interval: 5s
  retries: 30

services:
  postgres:
    image: postgres:15
    command: -c fsync=off -c max_connections=500 -c shared_buffers=256MB -c deadlock_timeout=200ms
    shm_size: 256m
    environment:
      POSTGRES_HOST_AUTH_METHOD: trust # tests connect as roles that they create
      POSTGRES_INITDB_ARGS: --encoding=UTF8 --locale=C
    ports: ["127.0.0.1:15432:5432"]
    healthcheck:
      <<: *healthcheck
      test: pg_isready --host 127.0.0.1 --username postgres

  mariadb:
    image: mariadb:10.11
    command: --max-connections=500 --innodb-buffer-pool-size=256M --innodb-flush-log-at-trx-commit=2
    environment:
      MARIADB_ALLOW_EMPTY_ROOT_PASSWORD: "1"
      MARIADB_DATABASE: test
    ports: ["127.0.0.1:13306:3306"]
    healthcheck:
      <<: *healthcheck
      test: mariadb-admin --host 127.0.0.1 ping

  rabbitmq:
    image: rabbitmq:4.2
    user: rabbitmq # a health check by root could create an Erlang cookie that the server cannot read
    ports: ["127.0.0.1:15673:5672"]
    healthcheck:
      <<: *healthcheck
      test: rabbitmq-diagnostics --quiet check_port_listener 5672

  nats:
    image: nats:2.15
    command: --jetstream
    ports: ["127.0.0.1:14222:4222"]

  kafka:
    image: apache/kafka:4.4.0
    environment:
      KAFKA_NODE_ID: 1
      KAFKA_PROCESS_ROLES: broker,controller
      KAFKA_CONTROLLER_QUORUM_VOTERS: 1@127.0.0.1:9093
      KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
      KAFKA_LISTENERS: PLAINTEXT://:19092,CONTROLLER://127.0.0.1:9093
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://127.0.0.1:19092
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT
      KAFKA_NUM_PARTITIONS: 3
      KAFKA_OFFSETS_TOPIC_NUM_PARTITIONS: 3
      KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR: 1
      KAFKA_TRANSACTION_STATE_LOG_NUM_PARTITIONS: 3
      KAFKA_TRANSACTION_STATE_LOG_REPLICATION_FACTOR: 1
      KAFKA_TRANSACTION_STATE_LOG_MIN_ISR: 1
      KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS: 0
      KAFKA_GROUP_MIN_SESSION_TIMEOUT_MS: 1000
      KAFKA_LOG_CLEANER_BACKOFF_MS: 500
      KAFKA_AUTHORIZER_CLASS_NAME: org.apache.kafka.metadata.authorizer.StandardAuthorizer
      KAFKA_ALLOW_EVERYONE_IF_NO_ACL_FOUND: "true"
    ports: ["127.0.0.1:19092:19092"]
    healthcheck:
      <<: *healthcheck
      test: /opt/kafka/bin/kafka-topics.sh --bootstrap-server 127.0.0.1:19092 --list
      interval: 20s

  redis:
    image: redis:7.0
    ports: ["127.0.0.1:16379:6379"]
