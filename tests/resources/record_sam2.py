"""Record what Hugging Face's ``transformers`` makes of a click and two more frames, to hold ``model.sam2`` against it.

``python -m tests.resources.record_sam2``, where ``transformers`` is installed; the file is of its release 5.27.1.
"""

from pathlib import Path

import numpy as np
import torch

from model.images import IMAGENET_MEAN, IMAGENET_STD

RECORDING = Path(__file__).with_name("sam2.npz")
SIDE = 1024
CLICK = (400, 520)
STEP = 8


def picture(time):
    """A striped ball that rolls over a chequered floor."""
    y, x = torch.meshgrid(torch.arange(SIDE), torch.arange(SIDE), indexing="ij")
    floor = torch.stack([x // 12, 90 + 30 * ((x // 90 + y // 70) % 2), y // 6], -1)
    ball = torch.stack([230 - y % 20, 60 + x % 30, 40 + 0 * x], -1)
    is_ball = (x - 400 - 50 * time) ** 2 + (y - 500 + 20 * time) ** 2 < 170**2
    return torch.where(is_ball[..., None], ball, floor).to(torch.uint8)


def main():
    from transformers import Sam2VideoInferenceSession, Sam2VideoModel

    network = Sam2VideoModel.from_pretrained("facebook/sam2.1-hiera-tiny").eval()
    video = torch.stack([picture(time) for time in range(16)])
    video = ((video - torch.tensor(IMAGENET_MEAN)) / torch.tensor(IMAGENET_STD)).permute(0, 3, 1, 2)
    session = Sam2VideoInferenceSession(video=video, video_height=SIDE, video_width=SIDE, dtype=torch.float32)
    points = torch.tensor([[[CLICK]]]).float()
    labels = torch.tensor([[[1]]])
    session.add_point_inputs(session.obj_id_to_idx(1), 0, {"point_coords": points, "point_labels": labels})
    session.obj_with_new_inputs = [1]
    logits = [network(session, frame_idx=time).pred_masks for time in range(3)]
    with torch.inference_mode():
        again = network._single_frame_forward(video[:1], points, labels, input_masks=logits[0]).pred_masks
    thinned = torch.cat([*logits, again])[:, 0, ::STEP, ::STEP].half().numpy()
    np.savez_compressed(RECORDING, followed=thinned[:3], corrected=thinned[3])


if __name__ == "__main__":
    main()
