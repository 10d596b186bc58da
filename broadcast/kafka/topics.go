package kafka

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	timestampType = "message.timestamp.type"
	brokersClock  = "LogAppendTime"
	maxMessage    = "max.message.bytes"
)

// topicConfig returns the configuration of the topics that the transport creates. The broker sets the records'
// timestamps, because a node's clock may be wrong. Retention counts from those timestamps, and brokers refuse
// timestamps that are far in the future.
func (o Options) topicConfig() map[string]string {
	return map[string]string{
		"cleanup.policy":  "delete",
		timestampType:     brokersClock,
		"retention.ms":    fmt.Sprint(o.Retention.Milliseconds()),
		"retention.bytes": fmt.Sprint(o.RetentionBytes),
		// Retention deletes only closed segments, so the active segment must roll.
		"segment.ms":    fmt.Sprint(o.Retention.Milliseconds()),
		"segment.bytes": fmt.Sprint(max(o.RetentionBytes/8, minSegment)),
	}
}

// makeTopic creates a topic, and succeeds if the topic already exists. Managed services may refuse the segment
// settings, or all settings. makeTopic then retries without the segment settings, and finally with the cluster's
// defaults alone.
func makeTopic(ctx context.Context, client *kgo.Client, topic string, options Options) error {
	config := options.topicConfig()
	err := createTopic(ctx, client, topic, options.ReplicationFactor, config)
	for _, refused := range []string{"segment.", ""} {
		if !errors.Is(err, kerr.PolicyViolation) && !errors.Is(err, kerr.InvalidConfig) {
			break
		}
		maps.DeleteFunc(config, func(name, _ string) bool { return strings.HasPrefix(name, refused) })
		err = createTopic(ctx, client, topic, options.ReplicationFactor, config)
	}
	if err != nil {
		return fmt.Errorf("kafka: make topic %s: %w (if this user may not make it, let somebody else do so, and set Options.Existing)", topic, err)
	}
	return nil
}

func createTopic(ctx context.Context, client *kgo.Client, topic string, replicationFactor int, config map[string]string) error {
	request := kmsg.NewPtrCreateTopicsRequest()
	request.TimeoutMillis = int32(requestTimeout.Milliseconds())
	wanted := kmsg.NewCreateTopicsRequestTopic()
	wanted.Topic = topic
	wanted.NumPartitions = 1
	wanted.ReplicationFactor = -1
	if replicationFactor > 0 {
		wanted.ReplicationFactor = int16(replicationFactor)
	}
	for name, value := range config {
		setting := kmsg.NewCreateTopicsRequestTopicConfig()
		setting.Name, setting.Value = name, new(value)
		wanted.Configs = append(wanted.Configs, setting)
	}
	request.Topics = append(request.Topics, wanted)
	response, err := request.RequestWith(ctx, client)
	if err != nil {
		return err
	}
	for _, answer := range response.Topics {
		if err := kerr.ErrorForCode(answer.ErrorCode); err != nil && !errors.Is(err, kerr.TopicAlreadyExists) {
			if answer.ErrorMessage != nil {
				return fmt.Errorf("%w: %s", err, *answer.ErrorMessage)
			}
			return err
		}
	}
	return nil
}

// adopt switches an existing topic from CreateTime to LogAppendTime, because earlier releases created topics with
// CreateTime. Without the permissions DescribeConfigs and AlterConfigs, the topic stays unchanged.
func adopt(ctx context.Context, client *kgo.Client, topic string) {
	if configOf(ctx, client, topic, timestampType) != "CreateTime" {
		return
	}
	request := kmsg.NewPtrIncrementalAlterConfigsRequest()
	resource := kmsg.NewIncrementalAlterConfigsRequestResource()
	resource.ResourceType, resource.ResourceName = kmsg.ConfigResourceTypeTopic, topic
	setting := kmsg.NewIncrementalAlterConfigsRequestResourceConfig()
	setting.Name, setting.Value, setting.Op = timestampType, new(brokersClock), kmsg.IncrementalAlterConfigOpSet
	resource.Configs = append(resource.Configs, setting)
	request.Resources = append(request.Resources, resource)
	_, _ = request.RequestWith(ctx, client)
}

// configOf returns one setting of a topic's configuration, or "" if the request fails or the broker omits the setting.
func configOf(ctx context.Context, client *kgo.Client, topic, name string) string {
	request := kmsg.NewPtrDescribeConfigsRequest()
	asked := kmsg.NewDescribeConfigsRequestResource()
	asked.ResourceType, asked.ResourceName, asked.ConfigNames = kmsg.ConfigResourceTypeTopic, topic, []string{name}
	request.Resources = append(request.Resources, asked)
	response, err := request.RequestWith(ctx, client)
	if err != nil {
		return ""
	}
	for _, about := range response.Resources {
		for _, config := range about.Configs {
			if config.Name == name && config.Value != nil {
				return *config.Value
			}
		}
	}
	return ""
}

// batchOverhead is an upper bound on the bytes that a record batch adds to the payload of its single record.
const batchOverhead = 512

// largestFrame returns a topic's payload limit after the broker has refused a payload of refused bytes. It derives the
// limit from max.message.bytes. If that setting is unavailable or does not explain the refusal, it returns refused-1.
func largestFrame(ctx context.Context, client *kgo.Client, topic string, refused int) int {
	limit, err := strconv.Atoi(configOf(ctx, client, topic, maxMessage))
	if err != nil || limit-batchOverhead <= 0 || limit-batchOverhead >= refused {
		return refused - 1
	}
	return limit - batchOverhead
}
