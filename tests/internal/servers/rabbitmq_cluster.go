package servers

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strconv"
)

// RabbitMQCluster is three RabbitMQ nodes with a common cookie, and a port mapper that outlives each node.
type RabbitMQCluster struct {
	Nodes []*RabbitMQ
	epmd  instance
}

// NewRabbitMQCluster returns a cluster that keeps its data below dir.
func NewRabbitMQCluster(dir string) *RabbitMQCluster {
	c := &RabbitMQCluster{epmd: newInstance("epmd", dir)}

	for i := range 3 {
		node := &RabbitMQ{
			instance:   newInstance("rabbitmq", filepath.Join(dir, strconv.Itoa(i+1))),
			epmdPort:   c.epmd.port,
			distPort:   reservePort(),
			sharedEPMD: true,
		}
		c.Nodes = append(c.Nodes, node)

		if i > 0 { // with peer discovery, the first node would wait for the others for minutes
			node.Config = "cluster_formation.peer_discovery_backend = classic_config\n"
			for n, peer := range c.Nodes {
				node.Config += fmt.Sprintf("cluster_formation.classic_config.nodes.%d = %s\n", n+1, peer.nodeName())
			}
		}
	}

	return c
}

// Start starts the port mapper, and then one node after another.
func (c *RabbitMQCluster) Start(ctx context.Context) error {
	_, epmd, err := rabbitmqPrograms()
	if err != nil {
		return err
	}

	err = c.epmd.start(ctx, func(ctx context.Context) error { return c.epmd.run(ctx, epmdCommand(epmd, c.epmd.port)) })
	if err != nil {
		return err
	}

	for _, node := range c.Nodes {
		if err := node.Start(ctx); err != nil {
			return err
		}
	}

	return nil
}

// Kill kills the nodes and the port mapper.
func (c *RabbitMQCluster) Kill() error {
	var failed error
	for _, node := range c.Nodes {
		failed = errors.Join(failed, node.Kill())
	}

	return errors.Join(failed, c.epmd.Kill())
}
