#!/bin/sh
# Creates a security group with the aliyun CLI for the new host: ports 80 and 443 for all addresses, SSH for one address.
# It has no rules for Redis. `redkeep plan` prints the rules that the nodes need to reach each other.
set -eu
: "${REGION:?the region of the new server}" "${INSTANCE:?the id of the new server, such as i-bp1abc}"
: "${SSH_FROM:?the address that you administer from, such as 203.0.113.7/32}"
case $SSH_FROM in *[!0-9./]*|*/0) echo "SSH_FROM is not one IPv4 address" >&2; exit 2;; esac
: "${VPC:?the id of its VPC, such as vpc-bp1abc, which DescribeInstances shows}"
GROUP=$(aliyun ecs CreateSecurityGroup --region "$REGION" --VpcId "$VPC" --SecurityGroupName rescued-closed \
  --Description '80, 443, SSH from one address' | sed -n 's/.*"SecurityGroupId": *"\([^"]*\)".*/\1/p')
# Must show the ID of the new group (sg-...):
echo "${GROUP:?no group was made}"
aliyun ecs AuthorizeSecurityGroup --region "$REGION" --SecurityGroupId "$GROUP" \
  --Permissions.1.Policy accept --Permissions.1.IpProtocol tcp --Permissions.1.PortRange 22/22 --Permissions.1.SourceCidrIp "$SSH_FROM" --Permissions.1.Description SSH \
  --Permissions.2.Policy accept --Permissions.2.IpProtocol tcp --Permissions.2.PortRange 80/80 --Permissions.2.SourceCidrIp 0.0.0.0/0 --Permissions.2.Description web \
  --Permissions.3.Policy accept --Permissions.3.IpProtocol tcp --Permissions.3.PortRange 80/80 --Permissions.3.Ipv6SourceCidrIp ::/0 --Permissions.3.Description web \
  --Permissions.4.Policy accept --Permissions.4.IpProtocol tcp --Permissions.4.PortRange 443/443 --Permissions.4.SourceCidrIp 0.0.0.0/0 --Permissions.4.Description 'web with TLS' \
  --Permissions.5.Policy accept --Permissions.5.IpProtocol tcp --Permissions.5.PortRange 443/443 --Permissions.5.Ipv6SourceCidrIp ::/0 --Permissions.5.Description 'web with TLS'
# Also block traffic between the members of the group:
aliyun ecs ModifySecurityGroupPolicy --region "$REGION" --SecurityGroupId "$GROUP" --InnerAccessPolicy Drop
# Must show only the five rules from above:
aliyun ecs DescribeSecurityGroupAttribute --region "$REGION" --SecurityGroupId "$GROUP" --Direction ingress
# This also removes the server from all other security groups:
aliyun ecs ModifyInstanceAttribute --region "$REGION" --InstanceId "$INSTANCE" --SecurityGroupIds.1 "$GROUP"
# SecurityGroupIds must contain only the new group:
aliyun ecs DescribeInstances --region "$REGION" --InstanceIds "[\"$INSTANCE\"]"
