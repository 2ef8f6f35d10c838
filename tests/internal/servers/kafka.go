package servers

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
)

// Kafka is an Apache Kafka broker that is its own KRaft controller. It creates
// topics on first use, with three partitions, compacts and expires records within a second, and
// lets everyone do everything that no ACL speaks of.
type Kafka struct {
	instance
	controllerPorts []int // of the nodes 1, 2 and so on; later nodes are only brokers
	nodeID          int
}

// NewKafka returns a Kafka broker which keeps its data below dir.
func NewKafka(dir string) *Kafka {
	return &Kafka{instance: newInstance("kafka", dir), controllerPorts: []int{reservePort()}, nodeID: 1}
}

// NewKafkaCluster returns three nodes that are brokers and controllers, and keep
// their data below dir. Topics have three replicas, of which two must be in sync.
// The cluster has no ACLs. Start the nodes at the same time: each waits for a
// quorum.
func NewKafkaCluster(dir string) []*Kafka {
	ports := []int{reservePort(), reservePort(), reservePort()}
	nodes := make([]*Kafka, len(ports))
	for i := range nodes {
		nodes[i] = &Kafka{instance: newInstance("kafka", filepath.Join(dir, strconv.Itoa(i+1))), controllerPorts: ports, nodeID: i + 1}
	}
	return nodes
}

// Join returns a second broker for the cluster of k, which keeps its data below
// dir and leaves it to k to be the controller.
func (k *Kafka) Join(dir string) *Kafka {
	return &Kafka{instance: newInstance("kafka", dir), controllerPorts: k.controllerPorts, nodeID: k.nodeID + 1}
}

// Addr returns host:port.
func (k *Kafka) Addr() string { return k.hostPort() }

// Start starts the server and returns once it answers, see [Server].
func (k *Kafka) Start(ctx context.Context) error { return k.start(ctx, k.launch) }

func (k *Kafka) launch(ctx context.Context) error {
	jars, err := kafkaJars()
	if err != nil {
		return err
	}
	java, err := exec.LookPath("java")
	if err != nil {
		return err
	}
	properties := k.path("server.properties")
	if err := os.WriteFile(properties, k.properties(), 0o644); err != nil {
		return err
	}
	if _, err := os.Stat(k.path("data", "meta.properties")); errors.Is(err, os.ErrNotExist) {
		err := k.runTool(ctx, command{path: java, args: append(javaFlags(jars),
			"kafka.tools.StorageTool", "format", "-t", "aW5ib3gtdGVzdC1rYWZrYQ", "-c", properties)})
		if err != nil {
			return err
		}
	}
	return k.run(ctx, command{
		path:  java,
		args:  append(javaFlags(jars), "kafka.Kafka", properties),
		ready: k.ping,
	})
}

// javaFlags favour a quick start over peak speed.
func javaFlags(jars string) []string {
	return []string{
		"-Xmx512m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-Xshare:auto",
		"-Dlog4j2.level=INFO",
		"-cp", filepath.Join(jars, "*"),
	}
}

func (k *Kafka) properties() []byte {
	roles, controller := "broker", ""
	if k.nodeID <= len(k.controllerPorts) {
		roles, controller = "broker,controller", ",CONTROLLER://"+loopback(k.controllerPorts[k.nodeID-1])
	}
	voters := make([]string, len(k.controllerPorts))
	for i, port := range k.controllerPorts {
		voters[i] = fmt.Sprintf("%d@%s", i+1, loopback(port))
	}
	replicas, authorizer := len(voters), "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
	if len(voters) > 1 { // it would refuse the votes that the quorum needs to load the ACLs
		authorizer = ""
	}
	return fmt.Appendf(nil, `process.roles=%[4]s
node.id=%[5]d
controller.quorum.voters=%[2]s
controller.listener.names=CONTROLLER
listeners=PLAINTEXT://127.0.0.1:%[1]d%[6]s
advertised.listeners=PLAINTEXT://127.0.0.1:%[1]d
listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT
log.dirs=%[3]s

auto.create.topics.enable=true
num.partitions=3
default.replication.factor=%[7]d
min.insync.replicas=%[8]d
offsets.topic.replication.factor=%[7]d
offsets.topic.num.partitions=3
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
transaction.state.log.num.partitions=3
share.coordinator.state.topic.replication.factor=1
share.coordinator.state.topic.min.isr=1
share.coordinator.state.topic.num.partitions=3

broker.session.timeout.ms=9000
broker.heartbeat.interval.ms=500
group.initial.rebalance.delay.ms=0
group.min.session.timeout.ms=1000
log.cleaner.backoff.ms=500
log.initial.task.delay.ms=1000
log.retention.check.interval.ms=1000

authorizer.class.name=%[9]s
allow.everyone.if.no.acl.found=true
`, k.port, strings.Join(voters, ","), k.path("data"), roles, k.nodeID, controller, replicas, replicas/2+1, authorizer)
}

// ping asks for the metadata of the cluster (Metadata request, version 1,
// without topics). A broker that accepts connections but is not yet part of
// the cluster answers with an empty list of brokers.
func (k *Kafka) ping(ctx context.Context) error {
	const correlationID = 7
	request := []byte{
		0, 0, 0, 14, // size of what follows
		0, 3, 0, 1, // API key, API version
		0, 0, 0, correlationID,
		0xff, 0xff, // no client id
		0, 0, 0, 0, // no topics
	}
	var reply [12]byte // size, correlation id, number of brokers
	if err := exchange(ctx, k.port, request, reply[:]); err != nil {
		return err
	}
	if id := binary.BigEndian.Uint32(reply[4:]); id != correlationID {
		return fmt.Errorf("unexpected correlation id %d", id)
	}
	if binary.BigEndian.Uint32(reply[8:]) == 0 {
		return errors.New("the broker has not joined the cluster")
	}
	return nil
}
